package main

import (
	"path"
	"regexp"
	"testing"
)

// The archives and the .deb have the same documents. Their links must not lead to files that only a clone has.
func TestLinksStayInTheRelease(t *testing.T) {
	files, err := readTrees("../..", documentTrees...)
	if err != nil {
		t.Fatal(err)
	}
	shipped := map[string]bool{"LICENSE": true} // it comes with the program's licenses
	for _, f := range withFolders(files) {
		shipped[f.name] = true
	}
	relativeLink := regexp.MustCompile(`\]\(([^):#\s]+)[)#]`)
	checked := 0
	for _, f := range files {
		// The notes are a part of the page of results, and their links start there.
		if path.Ext(f.name) != ".md" || f.name == "bench/results/notes.md" {
			continue
		}
		for _, match := range relativeLink.FindAllStringSubmatch(string(f.content), -1) {
			checked++
			if target := path.Join(path.Dir(f.name), match[1]); !shipped[target] {
				t.Errorf("%s links to %s: add that to documentTrees, or name it without a link", f.name, target)
			}
		}
	}
	if checked < 100 {
		t.Errorf("only %d links found", checked)
	}
}
