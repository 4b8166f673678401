package amqpwire

import "github.com/fanfold/fanfold/internal/formats/amqp/frame"

// The flags of queue.declare.
const (
	Passive = 1 << iota
	Durable
	Exclusive
	AutoDelete
)

// Declare returns queue.declare.
func Declare(queue string, flags uint8, arguments frame.Table) frame.Writer {
	return Method(frame.QueueDeclare).Uint16(0).Short(queue).Uint8(flags).Table(arguments)
}

// Delete returns queue.delete.
func Delete(queue string) frame.Writer {
	return Method(frame.QueueDelete).Uint16(0).Short(queue).Bits()
}

// Bind returns queue.bind, without a key.
func Bind(queue, exchange string) frame.Writer {
	return Method(frame.QueueBind).Uint16(0).Short(queue).Short(exchange).Short("").Bits().Table(nil)
}

// Prefetch returns basic.qos. Its answer also says that the channel's earlier methods have taken effect.
func Prefetch(count int) frame.Writer {
	return Method(frame.BasicQos).Uint32(0).Uint16(uint16(count)).Bits()
}

// Consume returns basic.consume. The consumer's tag is the queue's name.
func Consume(queue string, noAck bool) frame.Writer {
	return Method(frame.BasicConsume).Uint16(0).Short(queue).Short(queue).Bits(false, noAck).Table(nil)
}

// Confirms returns confirm.select.
func Confirms() frame.Writer { return Method(frame.ConfirmSelect).Bits() }

// Ack returns basic.ack.
func Ack(tag uint64) frame.Writer { return Method(frame.BasicAck).Uint64(tag).Bits() }

// Reject returns basic.reject.
func Reject(tag uint64, requeue bool) frame.Writer {
	return Method(frame.BasicReject).Uint64(tag).Bits(requeue)
}

// Delivery reads basic.deliver.
func (r *Reply) Delivery() (tag uint64, redelivered bool) {
	a := r.Args
	a.Short()
	return a.Uint64(), a.Bits()[0]
}
