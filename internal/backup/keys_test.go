package backup

import (
	"bytes"
	"crypto/rand"
	"strings"
	"testing"
)

func newKeys(t *testing.T) (Recipients, Identities) {
	file, public, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ParseRecipients(file); err == nil || strings.Contains(err.Error(), "KEY-1") {
		t.Errorf("a secret key as the public one: %v", err)
	}
	to, err := ParseRecipients(" " + public + " \r\n")
	if err != nil {
		t.Fatal(err)
	}
	keys, err := ParseIdentities(strings.ReplaceAll(file, "\n", " \r\n"))
	if err != nil {
		t.Fatal(err)
	}
	return to, keys
}

func TestDecryptionInPlace(t *testing.T) {
	to, keys := newKeys(t)
	for _, size := range []int{0, 1, 64<<10 - 1, 64 << 10, 64<<10 + 1, 1 << 20} { // age works in pieces of 64 KiB
		data := make([]byte, size)
		_, _ = rand.Read(data)
		sealed, err := to.seal(data)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := keys.open(bytes.Clone(sealed[:len(sealed)-1])); err == nil {
			t.Errorf("a short object of %d bytes opens", size)
		}
		if got, err := keys.open(sealed); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%d bytes come back changed: %v", size, err)
		}
	}
}

func TestEncryptedContentsHideMetadataAndStates(t *testing.T) {
	to, _ := newKeys(t)
	data, err := (&contents{Metadata: []byte("keys"), Parts: []*part{{State: []byte("producers")}}}).encode(to)
	if err != nil {
		t.Fatal(err)
	}
	var stored contents
	if err := unpack(data, &stored); err != nil || stored.Metadata != nil || stored.Parts[0].State != nil || !bytes.HasPrefix(stored.Sealed, []byte("age-encryption")) {
		t.Errorf("the store has %+v: %v", stored, err)
	}
}
