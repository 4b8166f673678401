// Package lint holds the house rules that no ready-made linter knows. Its test
// applies them to the whole tree:
//
//   - which package may import which (imports point down only), and which
//     packages nobody imports;
//   - how packages are named and documented, and how long a file may be;
//   - that no comment has a note to do something later, or names a page that
//     is not in the repository;
//   - which test binaries of the quick tier link the whole server;
//   - that links, files, commands, settings, metrics and tests in documents exist.
//
// A new package belongs to a group of [layers].
package lint
