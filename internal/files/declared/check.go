package declared

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// complete checks the fields of a struct against each other, and reads its secrets.
func (r *reader) complete(filled any) (err error) {
	switch t := filled.(type) {
	case *Topic:
		if t.FollowsQueue() && t.Replicas > 0 {
			return errors.New("replicas: a queue creates its topic with the usual number; remove this field or made_by_queue")
		}
		return t.checkShape(t.Partitions, t.Replicas)
	case *Queue:
		for _, s := range setting.All { // the broker's refusals name the config
			if line := t.lines[s.Field]; line > 0 {
				t.lines[s.Config] = line
			}
		}
		_, wrong := t.AsConfigs()
		t.PushSecret, err = r.secret(&t.Mark, "push_secret", t.PushSecretFile, t.PushSecretEnv)
		return cmp.Or(wrong, err, t.checkShape(t.Partitions, t.Replicas))
	case *User:
		t.Password, err = r.secret(&t.Mark, "password", t.PasswordFile, t.PasswordEnv)
		return cmp.Or(err, t.checkName())
	case *Binding:
		return require(given(t.Queue, t.Exchange) == 1, "a binding needs either queue or exchange")
	case *Subscription:
		return require(given(t.Queue, t.URL) == 1, "a subscription needs either queue or url")
	case *Policy:
		return require(t.Absent || t.Pattern != nil && t.Definition != nil, "a policy needs a pattern and a definition")
	case *Schedule:
		return require(t.Absent || t.Topic != "", "a schedule needs a topic")
	case *Quota:
		return require(given(t.User, t.ClientID, t.Address) > 0, "a quota needs user, client_id or address")
	case *ACL:
		return t.check()
	}
	return nil
}

func require(ok bool, text string) error {
	if ok {
		return nil
	}
	return errors.New(text)
}

// given counts the texts that are not empty.
func given(texts ...string) int {
	return len(slices.DeleteFunc(texts, func(text string) bool { return text == "" }))
}

func (m *Mark) checkShape(partitions int32, replicas int16) error {
	return cmp.Or(
		require(partitions > 0 || m.lines["partitions"] == 0, "partitions: there must be at least 1"),
		require(replicas > 0 || m.lines["replicas"] == 0, "replicas: there must be at least 1"))
}

// checkName refuses a principal as a name. The password would be that of a user "User:a", and the ACLs those of "a".
func (u *User) checkName() error {
	name, isPrincipal := strings.CutPrefix(u.Name, "User:")
	if isPrincipal && (u.Password != "" || u.ACLs != nil) {
		return fmt.Errorf("name: write %.100q, without User: before it", name)
	}
	return nil
}

func (a *ACL) check() error {
	resources := given(a.Topic, a.Group, a.TransactionalID)
	if a.Cluster {
		resources++
	}
	switch {
	case given(a.Producer, a.Worker, a.Observer, a.Operator, a.Allow, a.Deny) != 1:
		return errors.New("an ACL needs exactly one of producer, worker, observer, operator, allow and deny")
	case given(a.Allow, a.Deny) == 1:
		return require(resources == 1, "allow and deny need exactly one of topic, group, transactional_id and cluster")
	}
	return require(resources == 0 || resources == given(a.Group) && a.Producer == "", "a role names its queue itself; only worker, observer and operator also take a group")
}

func (r *reader) secret(of *Mark, name, file, variable string) (string, error) {
	switch {
	case of.Absent || given(file, variable) == 0:
		return "", nil
	case given(file, variable) == 2:
		return "", fmt.Errorf("%s_file and %[1]s_env are both given; remove one", name)
	case file != "":
		name += "_file"
	default:
		name += "_env"
	}
	secret, err := r.secrets(file, variable)
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return secret, nil
}

// checkTogether refuses entries that contradict each other.
func (r *reader) checkTogether(entries []Entry) {
	first, deleted := map[string]int{}, map[Ref]int{}
	for _, e := range entries {
		id := e.ID()
		if line := first[id]; line > 0 {
			r.fail(e.line, "%s is on line %d too; make one entry of them", e.Ref, line)
		}
		first[id] = e.line
		for _, ref := range e.Gives {
			if e.Absent {
				deleted[ref] = e.line
			}
		}
	}
	for _, e := range entries {
		for _, ref := range slices.Concat(e.Needs, e.Gives) {
			if line := deleted[ref]; line > 0 && !e.Absent {
				r.fail(e.line, "%s needs %s, which line %d deletes; remove one of the entries", e.Ref, ref, line)
				break
			}
		}
	}
}

// checkShapes refuses two numbers of partitions or replicas for one topic. The topic's entry, which creates it, gets the
// replicas of its queues, because they cannot change later.
func (r *reader) checkShapes(f *File) {
	partitions, replicas := map[string]int32{}, map[string]int16{}
	for _, t := range f.Topics {
		partitions[t.Name], replicas[t.Name] = t.Partitions, t.Replicas
	}
	for _, q := range f.Queues {
		partitions[q.Name] = cmp.Or(partitions[q.Name], q.Partitions)
		if q.Partitions > 0 && q.Partitions != partitions[q.Name] {
			r.fail(q.lines["partitions"], "another entry gives topic %s %d partitions; specify it only once", q.Name, partitions[q.Name])
		}
		replicas[q.Name] = cmp.Or(replicas[q.Name], q.Replicas)
		if q.Replicas > 0 && q.Replicas != replicas[q.Name] {
			r.fail(q.lines["replicas"], "another entry gives topic %s %d replicas; specify it only once", q.Name, replicas[q.Name])
		}
	}
	for _, t := range f.Topics {
		t.Replicas = replicas[t.Name]
	}
}

// checkStreams refuses a topic's entry that would give a stream the default retention of topics. That entry is applied
// first, and a stream does not change a topic that exists.
func (r *reader) checkStreams(f *File) {
	isStream := map[string]bool{}
	for _, q := range f.AMQPQueues {
		if cmp.Or(q.VirtualHost, "/") == "/" && !q.Absent {
			isStream[q.Name] = q.Arguments["x-queue-type"] == "stream"
		}
	}
	for _, t := range f.Topics {
		if isStream[t.Name] && !t.Absent && t.MadeByQueue == nil && t.Configs["retention.ms"] == "" {
			r.fail(t.line, "this entry decides how long stream %s keeps its messages, so it needs the config retention.ms: the stream's x-max-age, or -1 for no limit; or add made_by_queue: true", t.Name)
		}
	}
}

// checkTopicNames refuses two names that the broker takes for one. A dry run cannot find that, because it creates neither.
func (r *reader) checkTopicNames(entries []Entry) {
	first := map[string]string{}
	for _, e := range entries {
		_, escapes := e.Thing.(*AMQPQueue)
		for _, ref := range e.Gives {
			if ref.Kind != KindTopic || e.Absent || escapes || e.variant != "" {
				continue
			}
			key := folded(ref.Name)
			first[key] = cmp.Or(first[key], ref.Name)
			if first[key] != ref.Name {
				r.fail(e.line, "%s and %s differ only in . and _, which the names of topics must not; rename one", first[key], ref.Name)
			}
		}
	}
}
