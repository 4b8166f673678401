package sns

import (
	"bufio"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	_ "crypto/sha1" //nolint:gosec // SignatureVersion 1, which is AWS's default
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

type field struct{ name, value string }

func timestamp(at time.Time) string { return at.UTC().Format("2006-01-02T15:04:05.000Z") }

// notInXML escapes the characters that JSON leaves as they are, and that a queue refuses.
var notInXML = strings.NewReplacer("\ufffe", `\ufffe`, "\uffff", `\uffff`)

// envelope returns the JSON around a message, with the white space that AWS has.
func envelope(fields []field, attributes []aws.Attribute) []byte {
	b := []byte("{")
	for _, f := range fields {
		b = fmt.Appendf(b, "\n  \"%s\" : %s,", f.name, notInXML.Replace(encode(f.value)))
	}
	if len(attributes) > 0 {
		b = append(b, "\n  \"MessageAttributes\" : {"...)
		for _, a := range attributes {
			value := string(a.Value)
			if a.Binary() {
				value = base64.StdEncoding.EncodeToString(a.Value)
			}
			b = fmt.Appendf(b, "\n    %s : {\"Type\":%s,\"Value\":%s},", encode(a.Name), encode(a.Type), encode(value))
		}
		b = append(b[:len(b)-1], "\n  },"...)
	}
	return append(b[:len(b)-1], "\n}"...)
}

// signature is that of one message. It is the same for all subscriptions.
type signature struct{ version, value, path string }

func (s signature) fields(baseURL string) []field {
	return []field{{"SignatureVersion", s.version}, {"Signature", s.value}, {"SigningCertURL", baseURL + s.path}}
}

// sign signs all of these fields.
func (g *Gateway) sign(ctx context.Context, t *topic, fields []field) (signature, error) {
	key, err := g.signerOf(ctx)
	if err != nil {
		return signature{}, err
	}
	version, algorithm := "1", crypto.SHA1
	if t.Attributes[signatureVersion] == "2" {
		version, algorithm = "2", crypto.SHA256
	}
	hash := algorithm.New()
	pieces := bufio.NewWriterSize(hash, 512) // so that a long message is not copied whole
	for _, f := range slices.SortedFunc(slices.Values(fields), func(a, b field) int { return strings.Compare(a.name, b.name) }) {
		for _, text := range []string{f.name, "\n", f.value, "\n"} {
			_, _ = pieces.WriteString(text) // a hash does not fail
		}
	}
	_ = pieces.Flush()
	signed, err := rsa.SignPKCS1v15(nil, key.private, algorithm, hash.Sum(nil))
	return signature{version, base64.StdEncoding.EncodeToString(signed), key.path}, err
}

// signer is the cluster's key for messages. It never changes.
type signer struct {
	Key         []byte `json:"key"` // PKCS #1
	Certificate []byte `json:"certificate"`

	private *rsa.PrivateKey
	path    string // of the certificate's URL
}

const certificatePrefix = "/SimpleNotificationService-"

// storedSigner returns nil if the cluster has no key yet.
func (g *Gateway) storedSigner() (s *signer, err error) {
	if s = g.signer.Load(); s != nil {
		return s, nil
	}
	d, found := g.Queues.Definitions().Get(signerKey)
	if !found {
		return nil, nil
	}
	s = new(signer)
	if err = json.Unmarshal([]byte(d.Value), s); err == nil {
		s.private, err = x509.ParsePKCS1PrivateKey(s.Key)
	}
	if err != nil {
		return nil, fmt.Errorf("read the key that signs messages: %w", err)
	}
	sum := sha256.Sum256(s.Certificate)
	s.path = fmt.Sprintf("%s%x.pem", certificatePrefix, sum[:16])
	g.signer.Store(s)
	return s, nil
}

// signerOf returns the key, and makes it on first need. If two nodes do so, the first one's counts.
func (g *Gateway) signerOf(ctx context.Context) (*signer, error) {
	if s, err := g.storedSigner(); s != nil || err != nil {
		return s, err
	}
	select {
	case g.makingKey <- struct{}{}:
		defer func() { <-g.makingKey }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if s, err := g.storedSigner(); s != nil || err != nil {
		return s, err
	}
	made, err := newSigner(g.Queues.Now())
	if err == nil {
		_, err = g.Queues.Define(ctx, itself, nil, queueapi.Change{Key: signerKey, Value: encode(made), Checked: true})
	}
	if s, _ := g.storedSigner(); s != nil {
		return s, nil
	}
	return nil, aws.ServiceUnavailable.Errorf("The key that signs messages is not stored yet: %v", err)
}

func newSigner(now time.Time) (*signer, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Fanfold SNS"}, NotBefore: now.AddDate(0, 0, -1), NotAfter: now.AddDate(100, 0, 0), KeyUsage: x509.KeyUsageDigitalSignature,
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return &signer{Key: x509.MarshalPKCS1PrivateKey(key), Certificate: certificate}, err
}

// ServeCertificate answers a request for the certificate that messages name, and reports whether it was one.
func (g *Gateway) ServeCertificate(w http.ResponseWriter, r *http.Request) bool {
	if !strings.HasPrefix(r.URL.Path, certificatePrefix) || !strings.HasSuffix(r.URL.Path, ".pem") {
		return false
	}
	if s, _ := g.storedSigner(); s != nil && s.path == r.URL.Path {
		w.Header().Set("Content-Type", "text/plain")
		_ = pem.Encode(w, &pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate}) // the client has left
	} else {
		http.NotFound(w, r)
	}
	return true
}
