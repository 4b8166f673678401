package broker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	amqp "github.com/rabbitmq/amqp091-go"
)

// RabbitMQ runs RabbitMQ as conda-forge builds it, as the reference for AMQP. All its ports are on
// the loopback address. Broker.Addr is that for AMQP.
type RabbitMQ struct {
	Prefix     string // where it is installed
	Management int    // the port of its HTTP API

	mapperPort, innerPort int
}

// NewRabbitMQ finds ports for it.
func NewRabbitMQ(prefix string) (r RabbitMQ, err error) {
	r.Prefix = prefix
	for _, port := range []*int{&r.Management, &r.mapperPort, &r.innerPort} {
		if *port, err = freePort(); err != nil {
			break
		}
	}
	return r, err
}

// With ignores the settings, which are Kafka's.
func (r RabbitMQ) With(map[string]string) Kind { return r }

func (r RabbitMQ) Prepare(_ context.Context, dir string, port int) error {
	config := fmt.Appendf(nil, "listeners.tcp.default = 127.0.0.1:%d\nmanagement.tcp.ip = 127.0.0.1\nmanagement.tcp.port = %d\n", port, r.Management)
	return errors.Join(
		os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), config, 0o644),
		os.WriteFile(filepath.Join(dir, "enabled_plugins"), []byte("[rabbitmq_management].\n"), 0o644),
	)
}

// Mapper is Erlang's port mapper. Start it first: the server would start one that outlasts it.
func (r RabbitMQ) Mapper(ctx context.Context) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(r.Prefix, "bin", "epmd"))
	cmd.Env = r.environment()
	return cmd
}

func (r RabbitMQ) environment() []string {
	return append(os.Environ(), "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT="+strconv.Itoa(r.mapperPort),
		"PATH="+filepath.Join(r.Prefix, "bin")+":"+os.Getenv("PATH"))
}

func (r RabbitMQ) Command(dir string, _ int) *exec.Cmd {
	cmd := exec.Command(filepath.Join(r.Prefix, "lib", "rabbitmq", "sbin", "rabbitmq-server"))
	cmd.Env = append(r.environment(), "HOME="+dir,
		"RUNNING_UNDER_SYSTEMD=true", // the script becomes the server, so signals reach that
		"RABBITMQ_NODENAME=interop@localhost", "RABBITMQ_DIST_PORT="+strconv.Itoa(r.innerPort),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_CONF_ENV_FILE="+filepath.Join(dir, "none"), "RABBITMQ_CONFIG_FILE="+filepath.Join(dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(dir, "enabled_plugins"),
		"RABBITMQ_MNESIA_BASE="+filepath.Join(dir, "data"), "RABBITMQ_LOGS=-",
	)
	return cmd
}

func (RabbitMQ) answers(address string) error {
	conn, err := amqp.Dial("amqp://guest:guest@" + address + "/")
	if err != nil {
		return err
	}
	return conn.Close()
}
