package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"filippo.io/age"
)

// An encrypted backup has each object of records, and its metadata, as a file of age (age-encryption.org). The list of
// its objects stays in clear, so creating, verifying and pruning need no secret.

const (
	maxRecipients = 32
	// nameBytes is the length of a usual public key. A post-quantum one is named by its beginning.
	nameBytes = 62
)

// Recipients are the public keys to which a backup is encrypted. Without any it is not.
type Recipients []age.Recipient

// Identities are secret keys.
type Identities []age.Identity

// ParseRecipients reads public keys, one on each line. Its errors quote nothing, because that may be a secret key.
func ParseRecipients(text string) (Recipients, error) {
	if strings.Contains(strings.ToUpper(text), "AGE-SECRET-KEY-") {
		return nil, errors.New("this is a secret key; keep it away from this machine, and give its public key, which begins with age1")
	}
	//lint:ignore SA1019 the keys that people have are mostly not post-quantum ones
	all, err := age.ParseRecipients(strings.NewReader(trimLines(strings.ToLower(text)))) //nolint:staticcheck // likewise
	if err != nil || len(all) > maxRecipients {
		return nil, fmt.Errorf("give 1 to %d whole public keys that begin with age1, as `fanfold backup keygen` and age-keygen print them", maxRecipients)
	}
	_, err = Recipients(all).seal(nil) // some kinds of keys cannot be mixed
	return all, err
}

// ParseIdentities reads a file of secret keys.
func ParseIdentities(text string) (Identities, error) {
	all, err := age.ParseIdentities(strings.NewReader(trimLines(strings.ToUpper(text))))
	if err != nil {
		return nil, errors.New("it must have only secret keys that begin with AGE-SECRET-KEY-, and comments; if it has a passphrase, decrypt it first")
	}
	return all, nil
}

func trimLines(text string) string {
	var out strings.Builder
	for line := range strings.Lines(text) {
		out.WriteString(strings.TrimSpace(line) + "\n")
	}
	return out.String()
}

// NewKey returns the text of a file with a new post-quantum secret key, and its public key.
func NewKey() (file, public string, _ error) {
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return "", "", err
	}
	public = key.Recipient().String()
	return fmt.Sprintf("# public key: %s\n%s\n", public, key), public, nil
}

// names returns what a summary keeps of the keys.
func (all Recipients) names() (names []string) {
	for _, r := range all {
		names = append(names, fmt.Sprintf("%.*s", nameBytes, r))
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// seal returns the bytes to store.
func (all Recipients) seal(data []byte) ([]byte, error) {
	if len(all) == 0 {
		return data, nil
	}
	const headerBytes, bytesForEachTag = 2048, 4000
	out := bytes.NewBuffer(make([]byte, 0, len(data)+len(data)/bytesForEachTag+headerBytes*len(all)))
	w, err := age.Encrypt(out, all...)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(data)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}

// open decrypts stored bytes in place. That is safe because each piece of the result is shorter than what was read for it.
func (all Identities) open(data []byte) ([]byte, error) {
	if len(all) == 0 {
		return data, nil
	}
	r, err := age.Decrypt(bytes.NewReader(data), all...)
	n := 0
	for err == nil {
		var more int
		more, err = r.Read(data[n:])
		n += more
	}
	if err != io.EOF {
		return nil, err
	}
	return data[:n], nil
}
