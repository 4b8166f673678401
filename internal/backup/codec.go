package backup

import (
	"bytes"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/protocol/record"
)

// sameCodec compresses records as their originals were, so they need no more disk, and the same clients can read them.
type sameCodec struct {
	all [8]kgo.Compressor // by record.Codec; nil: none
	now atomic.Int32
}

func newSameCodec() *sameCodec {
	s := &sameCodec{}
	for i, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		s.all[i+1], _ = kgo.DefaultCompressor(codec) // only unknown codecs fail
	}
	return s
}

func (s *sameCodec) use(c record.Codec) { s.now.Store(int32(c)) }

// Compress implements kgo.Compressor.
func (s *sameCodec) Compress(dst *bytes.Buffer, src []byte, flags ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	if c := s.all[s.now.Load()]; c != nil {
		return c.Compress(dst, src, flags...)
	}
	return src, kgo.CodecNone
}
