package interop

import (
	"path/filepath"
	"testing"

	"github.com/fanfold/fanfold/interop/broker"
)

func amqpProgram(t *testing.T, venv, file string, b amqpBroker) []string {
	t.Helper()
	return []string{filepath.Join(suite.work, venv, "bin", "python"), "-B", abs(t, "clients/amqp/python/"+file), b.url(), b.management}
}

// TestRabbitmqadmin runs the tool that comes with RabbitMQ.
func TestRabbitmqadmin(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	tool := inCache(t, "rabbitmq-4.2.5", "lib/rabbitmq/plugins/rabbitmq_management-4.2.5/priv/www/cli/rabbitmqadmin")
	startProcess(t, "rabbitmqadmin", append(amqpProgram(t, "venv", "admin_tool.py", startAMQP(t)), tool)).checks(t)
}

// TestAMQPLimits runs programs that need more than a limit's default.
func TestAMQPLimits(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	with := func(t *testing.T, setting string) amqpBroker {
		t.Helper()
		address, err := broker.FreeAddress()
		if err != nil {
			t.Fatal(err)
		}
		return amqpBroker{address, httpBroker(t, "--amqp="+address, "--set", setting)}
	}
	t.Run("celery", func(t *testing.T) {
		b := with(t, "amqp.consumer.timeout.ms=3000")
		startProcess(t, "celery", amqpProgram(t, "celery-amqp", "celery_countdown.py", b)).checks(t)
	})
	t.Run("nestjs", func(t *testing.T) {
		b := with(t, "amqp.message.max.bytes=33554432")
		startProcess(t, "nestjs", []string{"node", filepath.Join(suite.work, "nest", "answers.mjs"), b.url()}).checks(t)
	})
}
