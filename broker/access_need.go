package broker

import (
	"reflect"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

// need is a right that a request needs, or several.
type need struct {
	// text says what is needed, for documents.
	text string
	// check takes out of the request what is not allowed. If the whole request is refused, it
	// returns the answer.
	check func(a *asking, req kmsg.Request) kmsg.Response
}

// byHandler is a right that the handler itself asks for, with conn.access.
func byHandler(text string) need {
	return need{text, func(*asking, kmsg.Request) kmsg.Response { return nil }}
}

// typed is a right that a function for this type of request checks.
func typed[R kmsg.Request](text string, check func(a *asking, req R) kmsg.Response) need {
	return need{text, func(a *asking, req kmsg.Request) kmsg.Response { return check(a, req.(R)) }}
}

func needText(op acl.Operation, kind acl.ResourceType) string {
	return op.String() + " " + acl.ResourceName(kind, acl.Literal, "")
}

// onCluster is a right to the cluster. Without it the whole request is refused.
func onCluster(op acl.Operation) need {
	return need{needText(op, acl.Cluster), func(a *asking, req kmsg.Request) kmsg.Response {
		if err := a.checkCluster(op); err != nil {
			return failRequest(req, err)
		}
		return nil
	}}
}

// onOne is a right to the resource that a field of the request names. Without it the whole
// request is refused. A field that is null is an error, which the handler reports.
func onOne(field string, op acl.Operation, kind acl.ResourceType) need {
	return need{needText(op, kind), func(a *asking, req kmsg.Request) kmsg.Response {
		name, _ := a.nameOf(reflect.ValueOf(req).Elem().FieldByName(field))
		if err := a.check(op, kind, name); err != nil {
			return failRequest(req, err)
		}
		return nil
	}}
}

// onAll is a right to every resource that a list names. If one is missing, the whole request
// is refused.
func onAll(field string, op acl.Operation, kind acl.ResourceType) need {
	return need{needText(op, kind), func(a *asking, req kmsg.Request) kmsg.Response {
		list := reflect.ValueOf(req).Elem().FieldByName(field)
		for i := range list.Len() {
			if name, known := a.nameOf(list.Index(i)); known {
				if err := a.check(op, kind, name); err != nil {
					return failRequest(req, err)
				}
			}
		}
		return nil
	}}
}

// onEach is a right to each resource that a list names. Those for which it is missing are
// taken out, and the answer has an error for them.
func onEach(field string, op acl.Operation, kind acl.ResourceType) need {
	return need{needText(op, kind), func(a *asking, req kmsg.Request) kmsg.Response {
		a.takeOut(reflect.ValueOf(req).Elem().FieldByName(field), field, func(one reflect.Value) error {
			name, known := a.nameOf(one)
			if !known {
				return nil
			}
			return a.check(op, kind, name)
		})
		return nil
	}}
}

// takeOut removes the elements of a list for which check returns an error, and adds them to
// the answer.
func (a *asking) takeOut(list reflect.Value, field string, check func(reflect.Value) error) {
	type refusedOne struct {
		asked reflect.Value
		err   error
	}
	var refused []refusedOne
	kept := 0
	for i := range list.Len() {
		one := list.Index(i)
		if err := check(one); err != nil {
			copied := reflect.New(one.Type()).Elem()
			copied.Set(one)
			refused = append(refused, refusedOne{copied, err})
			continue
		}
		if kept < i {
			list.Index(kept).Set(one)
		}
		kept++
	}
	if refused == nil {
		return
	}
	list.SetLen(kept)
	then(a, func(resp kmsg.Response) {
		to := reflect.ValueOf(resp).Elem()
		if code := to.FieldByName("ErrorCode"); code.IsValid() && !code.IsZero() {
			return // it says all
		}
		for _, r := range refused {
			failElement(to, field, r.asked, r.err)
		}
	})
}

// nameOf returns the name of a resource in a request: a text, or something with a name or a
// topic's id. It is not known if there is no topic with the id. The handler says so then,
// because ids cannot be guessed.
func (a *asking) nameOf(v reflect.Value) (name string, known bool) {
	if v.Kind() == reflect.Struct {
		id, named := v.FieldByName("TopicID"), reflect.Indirect(v.FieldByName("Topic"))
		if id.IsValid() && (!named.IsValid() || named.IsZero() || !id.IsZero()) {
			t := a.srv.node.Image().TopicByID(cluster.TopicID(id.Interface().([16]byte)))
			if t == nil {
				return "", false
			}
			return t.Name, true
		}
		v = named
	}
	if v = reflect.Indirect(v); !v.IsValid() {
		return "", true // null
	}
	return v.String(), true
}
