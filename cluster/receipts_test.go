package cluster

import "testing"

// Two nodes may propose a key at once. Receipts of the first one must stay valid.
func TestFirstReceiptKeyStays(t *testing.T) {
	i := Image{acls: noACLs}
	(&SetReceiptKey{Key: "first"}).apply(&i)
	(&SetReceiptKey{Key: "second"}).apply(&i)
	if i.ReceiptKey() != "first" {
		t.Errorf("the key is %q", i.ReceiptKey())
	}
	sections := i.sections()
	if len(sections) != 1 || sections[0].tag != sectionReceiptKey || newReader(sections[0].body).string() != "first" {
		t.Errorf("the snapshot has the sections %v", sections)
	}
}
