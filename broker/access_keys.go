package broker

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/protocol"
)

// Access keys, with which users sign their requests to SQS and SNS.

// answerKeyCall answers an AlterUserScramCredentials that is about access keys.
func (s *Server) answerKeyCall(ctx context.Context, call accesskey.Call, resp *kmsg.AlterUserSCRAMCredentialsResponse) {
	keys, err := s.doKeyCall(ctx, call)
	out := kmsg.NewAlterUserSCRAMCredentialsResponseResult()
	out.User = call.User
	if fillError(&out.ErrorCode, &out.ErrorMessage, err); err == nil {
		accesskey.Answer(resp, keys)
	}
	resp.Results = append(resp.Results, out)
}

func (s *Server) doKeyCall(ctx context.Context, call accesskey.Call) ([]accesskey.Key, error) {
	image, err := s.queues.CurrentImage(ctx)
	if err != nil {
		return nil, err
	}
	if (call.User != "" || call.Verb == accesskey.Create) && len(image.Credentials(call.User)) == 0 {
		return nil, protocol.Errorf(kerr.ResourceNotFound, "user %q does not exist; create it first with: fanfold user create", host.Clip(call.User))
	}
	switch call.Verb {
	case accesskey.List:
		return keysOf(image, call.User), nil
	case accesskey.Create:
		if len(keysOf(image, call.User)) >= accesskey.MaxPerUser {
			return nil, protocol.Errorf(kerr.PolicyViolation, "a user has at most %d access keys; delete one first", accesskey.MaxPerUser)
		}
		key := accesskey.New(call.User, s.host.Now())
		_, err := s.queues.Define(ctx, []cluster.DefinitionChange{
			{Key: accesskey.Prefix + key.ID, Value: key.Stored(), Owners: []cluster.Owner{cluster.UserOwner(key.User)}, Checked: true},
		})
		return []accesskey.Key{key}, err
	case accesskey.Delete:
		key, found := keyOf(image, call.ID)
		if !found {
			return nil, protocol.Errorf(kerr.ResourceNotFound, "there is no such access key (all keys: fanfold user key list)")
		}
		key.Secret = ""
		_, err := s.queues.Define(ctx, []cluster.DefinitionChange{{Key: accesskey.Prefix + key.ID, Remove: true}})
		return []accesskey.Key{key}, err
	}
	return nil, protocol.Errorf(kerr.InvalidRequest, "access keys can be created, listed and deleted")
}

func keyOf(image *cluster.Image, id string) (accesskey.Key, bool) {
	if d, found := image.Definition(accesskey.Prefix + id); found {
		return accesskey.Parse(d.Value)
	}
	return accesskey.Key{}, false
}

// keysOf returns the keys of a user, or of all, without their secrets.
func keysOf(image *cluster.Image, user string) []accesskey.Key {
	keys := []accesskey.Key{}
	for _, d := range image.Definitions(accesskey.Prefix) {
		if key, ok := accesskey.Parse(d.Value); ok && (user == "" || key.User == user) {
			key.Secret = ""
			keys = append(keys, key)
		}
	}
	return keys
}

// keyChanges returns what a call has changed, for the audit log.
func keyChanges(call accesskey.Call, resp *kmsg.AlterUserSCRAMCredentialsResponse) (all []changed) {
	if call.Verb != accesskey.Create && call.Verb != accesskey.Delete {
		return nil
	}
	key := accesskey.Key{User: call.User}
	if keys, _ := accesskey.AnswerOf(resp); len(keys) == 1 {
		key = keys[0]
	}
	for i := range resp.Results {
		all = append(all, changed{"user " + key.User, call.Verb + " access key " + key.ID, resp.Results[i].ErrorCode})
	}
	return all
}

const bySignature = "AWS4-HMAC-SHA256"

func (g *gate) AccessKey(from queue.Caller, id string, check func(secret string) error) (principal.Principal, error) {
	client := gatewayClient{g.srv, from}
	key, found := keyOf(g.srv.node.Image(), id)
	if !found { // the id is not logged: people swap it with the secret
		return client.refuseLogin(bySignature, "", errors.New("no such access key"))
	}
	if err := check(key.Secret); err != nil {
		return client.refuseLogin(bySignature, key.User, err)
	}
	who := principal.User(key.User)
	if _, known := g.usedKeys.LoadOrStore(key.ID, true); !known {
		client.audit(audit.Entry{Event: audit.Login, Principal: who.String(), Mechanism: bySignature, Detail: "access key " + key.ID})
	}
	return who, nil
}
