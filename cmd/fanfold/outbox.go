package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/outbox"
	"github.com/fanfold/fanfold/internal/text/table"
	"github.com/fanfold/fanfold/internal/text/units"
)

// databaseVariable keeps a password out of the list of processes.
const databaseVariable = envPrefix + "DATABASE"

func newOutbox(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "outbox",
		Short: "Publish jobs as part of a PostgreSQL transaction",
		Long: `An outbox is a table in your application's database. The application saves its
data and inserts a job in the same transaction, so either both are committed or
neither is. A relay then publishes the committed rows and deletes them.`,
		Example: `  export FANFOLD_DATABASE=postgres://shop@localhost/shop
  fanfold outbox init --table fanfold.outbox
  fanfold outbox relay --table fanfold.outbox
  fanfold outbox status --table fanfold.outbox`,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && strings.ContainsAny(args[0], ":=") {
				return noAddress(cmd, args)
			}
			return groupOf(cmd, args)
		},
	}
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if outbox.MayHoldPassword.MatchString(err.Error()) {
			return misplacedAddress(cmd)
		}
		return flagError(cmd, err)
	})
	cmd.AddCommand(newOutboxInit(a), newOutboxRelay(a), newOutboxStatus(a), newOutboxRetry(a), newOutboxRebind(a))
	return cmd
}

// outboxFlags say where an outbox is.
type outboxFlags struct{ address, table string }

// addOutboxFlags completes a verb of the outbox.
func addOutboxFlags(cmd *cobra.Command) *outboxFlags {
	f := &outboxFlags{}
	cmd.Args = noAddress
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	cmd.Flags().StringVar(&f.address, "database", "", "`URL` of PostgreSQL (environment: "+databaseVariable+", or PGHOST, PGPASSWORD and so on)")
	cmd.Flags().StringVar(&f.table, "table", queuewire.OutboxTable, "`NAME` or SCHEMA.NAME of the outbox")
	return f
}

// noAddress refuses arguments, and an address in another flag. It shows neither, because they may hold a password.
func noAddress(cmd *cobra.Command, args []string) (err error) {
	if len(args) > 0 {
		return usagef("%s takes only flags, such as --database URL; see: %[1]s --help", cmd.CommandPath())
	}
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if f.Name != "database" && outbox.MayHoldPassword.MatchString(f.Value.String()) {
			err = misplacedAddress(cmd)
		}
	})
	return err
}

func misplacedAddress(cmd *cobra.Command) error {
	return usagef("%s: write the address as --database URL, and check that the flag before it has its value", cmd.CommandPath())
}

func (f *outboxFlags) parseTable() (outbox.Table, error) {
	t, err := outbox.ParseTable(f.table)
	if err != nil {
		return t, usagef("--table: %v", err)
	}
	return t, nil
}

func (f *outboxFlags) database() (outbox.Database, error) {
	t, err := f.parseTable()
	if err != nil {
		return outbox.Database{}, err
	}
	address := cmp.Or(f.address, os.Getenv(databaseVariable))
	if cmp.Or(address, os.Getenv("PGHOST"), os.Getenv("PGDATABASE"), os.Getenv("PGSERVICE")) == "" {
		return outbox.Database{}, usagef("specify the database: --database postgres://USER@HOST/NAME, or %s", databaseVariable)
	}
	d, err := outbox.NewDatabase(address, t)
	if err != nil {
		return d, usagef("%v", err)
	}
	return d, nil
}

func newOutboxInit(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create the outbox's tables",
		Long: `Creates the job table, and a small table that relays use to elect the active
relay. Existing tables are left unchanged, so you can run this on every deploy.

With --table SCHEMA.NAME it also creates the schema. A separate schema is recommended,
because migration tools drop unknown tables from the application's schema.`,
		Example: `  fanfold outbox init --database postgres://shop@localhost/shop
  fanfold outbox init --table fanfold.outbox
  fanfold outbox init --print > migrations/0042_outbox.sql`,
	}
	f := addOutboxFlags(cmd)
	onlyPrint := cmd.Flags().Bool("print", false, "print the SQL for a migration tool instead of running it")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		t, err := f.parseTable()
		if err != nil {
			return err
		}
		if *onlyPrint {
			_, err := fmt.Fprint(a.stdout, t.Schema())
			return err
		}
		d, err := f.database()
		if err != nil {
			return err
		}
		created, err := d.Init(cmd.Context())
		switch {
		case err != nil:
		case created:
			fmt.Fprintf(a.stdout, "created the tables %s and %[1]s_relay\n", d.Table())
		default:
			fmt.Fprintf(a.stdout, "the tables %s and %[1]s_relay exist already\n", d.Table())
		}
		return err
	}
	return cmd
}

func newOutboxStatus(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the active relay, pending rows and errors",
		Long: `Shows the state of the outbox. The exit status is 1 if no relay is active, the
active relay has a problem, or a row has an error. It is also 1 if another
outbox table has pending rows but no relay, because an application may be using
that table by mistake.`,
		Example: `  fanfold outbox status --database postgres://shop@localhost/shop
  fanfold outbox status --table billing.outbox
  fanfold outbox status -o json`,
	}
	f := addOutboxFlags(cmd)
	isJSON := addOutput(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		d, err := f.database()
		if err != nil {
			return err
		}
		status, err := d.Status(cmd.Context())
		if err != nil {
			return err
		}
		if isJSON() {
			err = a.writeJSON(status)
		} else {
			err = a.showOutbox(status)
			for _, other := range status.Unserved {
				fmt.Fprintf(a.stdout, "warning: %s\n", other.Message)
			}
		}
		if err == nil && !status.Healthy() {
			return errSaidNo
		}
		return err
	}
	return cmd
}

// showOutboxRelay prints the lines above the tables of rows.
func (a *app) showOutboxRelay(s outbox.Status) {
	switch {
	case s.Problem == "":
		fmt.Fprintf(a.stdout, "active relay: %s\n", cmp.Or(s.Relay, "none; start one with: fanfold outbox relay\nif a relay is already running, its log has the reason"))
	case s.Relay == "":
		fmt.Fprintf(a.stdout, "active relay: none\na relay is running, but cannot work: %s\n", s.Problem)
	default:
		fmt.Fprintf(a.stdout, "active relay: %s\nit has a problem: %s\n", s.Relay, s.Problem)
	}
	fmt.Fprintf(a.stdout, "cluster: %s\n", cmp.Or(s.Cluster, "not bound yet"))
}

func (a *app) showOutbox(s outbox.Status) error {
	a.showOutboxRelay(s)
	if len(s.Topics) == 0 {
		fmt.Fprintln(a.stdout, "no rows wait")
		return nil
	}
	topics := a.newTable(table.Left("TOPIC"), table.Right("WAITING"), table.Right("OLDEST"), table.Right("REFUSED"))
	for _, t := range s.Topics {
		oldest := "-"
		if t.Waiting > 0 {
			oldest = units.FormatElapsed(time.Duration(t.OldestSeconds * float64(time.Second)))
		}
		topics.Row(t.Topic, t.Waiting, oldest, t.Refused)
	}
	fmt.Fprintln(a.stdout)
	if err := topics.Write(a.stdout); err != nil || len(s.Errors) == 0 {
		return err
	}
	rows := a.newTable(table.Left("TOPIC"), table.Right("SEQ"), table.Left("KEY"), table.Left("STATE"), table.Left("ERROR"))
	for _, e := range s.Errors {
		state := "refused"
		if e.Retrying {
			state = "retrying"
		}
		rows.Row(e.Topic, e.Seq, cmp.Or(e.Key, "-"), state, e.Error)
	}
	fmt.Fprintln(a.stdout)
	if err := rows.Write(a.stdout); err != nil {
		return err
	}
	if len(s.Errors) == outbox.MaxErrors {
		a.note(fmt.Sprintf("these are the first %d errors; the table's column error has all", outbox.MaxErrors))
	}
	if !s.Errors[len(s.Errors)-1].Retrying { // refused rows come last
		a.note("a refused row holds up its key; fix the cause and run fanfold outbox retry, or delete the row if it is not needed")
	}
	return nil
}

func newOutboxRetry(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "retry",
		Short: "Retry the rows that were refused",
		Long: `Clears the errors of rows that the broker rejected. The relay then retries those
rows, followed by later rows with the same keys. Fix the cause first, for
example by raising the topic's max.message.bytes.`,
		Example: `  fanfold outbox retry --database postgres://shop@localhost/shop
  fanfold outbox retry --topic orders
  fanfold outbox retry --seq 17,42`,
	}
	f := addOutboxFlags(cmd)
	topic := cmd.Flags().String("topic", "", "only the rows of this `TOPIC`")
	seqs := cmd.Flags().Int64Slice("seq", nil, "only the rows with these `NUMBERS`, which outbox status shows")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if cmd.Flags().Changed("topic") && *topic == "" {
			return usagef("--topic is empty; leave it out to retry the rows of all topics")
		}
		d, err := f.database()
		if err != nil {
			return err
		}
		count, err := d.Retry(cmd.Context(), *topic, *seqs)
		if err != nil {
			return err
		}
		if count == 0 && (*topic != "" || len(*seqs) > 0) {
			return errors.New("no such row is refused; see: fanfold outbox status")
		}
		fmt.Fprintf(a.stdout, "refused rows that the relay will try again: %d\n", count)
		return nil
	}
	return cmd
}
