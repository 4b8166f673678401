package frame

import (
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/binread"
)

// Method is the number of a class in the upper half, and of one of its methods in the lower half.
type Method uint32

// The methods that a broker takes or sends.
const (
	ConnectionStart          Method = 10<<16 | 10
	ConnectionStartOk        Method = 10<<16 | 11
	ConnectionTune           Method = 10<<16 | 30
	ConnectionTuneOk         Method = 10<<16 | 31
	ConnectionOpen           Method = 10<<16 | 40
	ConnectionOpenOk         Method = 10<<16 | 41
	ConnectionClose          Method = 10<<16 | 50
	ConnectionCloseOk        Method = 10<<16 | 51
	ConnectionBlocked        Method = 10<<16 | 60
	ConnectionUnblocked      Method = 10<<16 | 61
	ConnectionUpdateSecret   Method = 10<<16 | 70
	ConnectionUpdateSecretOk Method = 10<<16 | 71

	ChannelOpen    Method = 20<<16 | 10
	ChannelOpenOk  Method = 20<<16 | 11
	ChannelFlow    Method = 20<<16 | 20
	ChannelFlowOk  Method = 20<<16 | 21
	ChannelClose   Method = 20<<16 | 40
	ChannelCloseOk Method = 20<<16 | 41

	AccessRequest   Method = 30<<16 | 10
	AccessRequestOk Method = 30<<16 | 11

	ExchangeDeclare   Method = 40<<16 | 10
	ExchangeDeclareOk Method = 40<<16 | 11
	ExchangeDelete    Method = 40<<16 | 20
	ExchangeDeleteOk  Method = 40<<16 | 21
	ExchangeBind      Method = 40<<16 | 30
	ExchangeBindOk    Method = 40<<16 | 31
	ExchangeUnbind    Method = 40<<16 | 40
	ExchangeUnbindOk  Method = 40<<16 | 51

	QueueDeclare   Method = 50<<16 | 10
	QueueDeclareOk Method = 50<<16 | 11
	QueueBind      Method = 50<<16 | 20
	QueueBindOk    Method = 50<<16 | 21
	QueuePurge     Method = 50<<16 | 30
	QueuePurgeOk   Method = 50<<16 | 31
	QueueDelete    Method = 50<<16 | 40
	QueueDeleteOk  Method = 50<<16 | 41
	QueueUnbind    Method = 50<<16 | 50
	QueueUnbindOk  Method = 50<<16 | 51

	BasicQos          Method = 60<<16 | 10
	BasicQosOk        Method = 60<<16 | 11
	BasicConsume      Method = 60<<16 | 20
	BasicConsumeOk    Method = 60<<16 | 21
	BasicCancel       Method = 60<<16 | 30
	BasicCancelOk     Method = 60<<16 | 31
	BasicPublish      Method = 60<<16 | 40
	BasicReturn       Method = 60<<16 | 50
	BasicDeliver      Method = 60<<16 | 60
	BasicGet          Method = 60<<16 | 70
	BasicGetOk        Method = 60<<16 | 71
	BasicGetEmpty     Method = 60<<16 | 72
	BasicAck          Method = 60<<16 | 80
	BasicReject       Method = 60<<16 | 90
	BasicRecoverAsync Method = 60<<16 | 100
	BasicRecover      Method = 60<<16 | 110
	BasicRecoverOk    Method = 60<<16 | 111
	BasicNack         Method = 60<<16 | 120

	ConfirmSelect   Method = 85<<16 | 10
	ConfirmSelectOk Method = 85<<16 | 11

	TxSelect     Method = 90<<16 | 10
	TxSelectOk   Method = 90<<16 | 11
	TxCommit     Method = 90<<16 | 20
	TxCommitOk   Method = 90<<16 | 21
	TxRollback   Method = 90<<16 | 30
	TxRollbackOk Method = 90<<16 | 31
)

// Class returns the number of the method's class.
func (m Method) Class() uint16 { return uint16(m >> 16) }

// String returns the two numbers.
func (m Method) String() string { return fmt.Sprintf("%d.%d", m.Class(), uint16(m)) }

// Args reads the arguments of a method, in their order. Call End before any of them is used.
type Args struct{ binread.Reader }

// ParseMethod reads the payload of a method frame.
func ParseMethod(payload []byte) (Method, Args) {
	a := Args{binread.Reader{Rest: payload}}
	m := Method(a.Uint32())
	return m, a
}

// ShortBytes reads a short string without a copy.
func (a *Args) ShortBytes() []byte { return a.Take(int(a.Uint8())) }

// Short reads a short string.
func (a *Args) Short() string { return string(a.ShortBytes()) }

// Long reads a long string.
func (a *Args) Long() []byte { return a.Take(a.Bound(uint64(a.Uint32()), 1)) }

// Table reads a table. An empty one is nil.
func (a *Args) Table() Table {
	t, err := ParseTable(a.Long())
	if err != nil {
		a.Fail(err)
	}
	return t
}

// Bits reads up to eight bits that follow each other.
func (a *Args) Bits() (bits [8]bool) {
	all := a.Uint8()
	for i := range bits {
		bits[i] = all&(1<<i) != 0
	}
	return bits
}

// End returns an error unless exactly all bytes were read.
func (a *Args) End() error {
	if len(a.Rest) > 0 {
		return errors.New("it has more bytes than its fields")
	}
	return a.Err
}
