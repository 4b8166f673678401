package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/scram"
)

// ListedUser is somebody who can log in with a password.
type ListedUser struct {
	Name       string   `json:"name"`
	Mechanisms []string `json:"mechanisms"`
}

// Users returns the users with these names, or all, sorted by name. Users that do not exist are
// left out.
func Users(ctx context.Context, c *Client, names ...string) ([]ListedUser, error) {
	const doing = "list users"
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		user := kmsg.NewDescribeUserSCRAMCredentialsRequestUser()
		user.Name = name
		req.Users = append(req.Users, user)
	}
	kresp, err := c.askAny(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	resp := kresp.(*kmsg.DescribeUserSCRAMCredentialsResponse)
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	users := []ListedUser{}
	for _, r := range resp.Results {
		if r.ErrorCode == kerr.ResourceNotFound.Code {
			continue
		}
		if err := answerError("user "+r.User, r.ErrorCode, r.ErrorMessage); err != nil {
			return nil, err
		}
		u := ListedUser{Name: r.User, Mechanisms: []string{}}
		for _, m := range r.CredentialInfos {
			u.Mechanisms = append(u.Mechanisms, scram.Mechanism(m.Mechanism).String())
		}
		users = append(users, u)
	}
	slices.SortFunc(users, func(x, y ListedUser) int { return cmp.Compare(x.Name, y.Name) })
	return users, nil
}

// CreateUser adds a user with a password.
func CreateUser(ctx context.Context, c *Client, name, password string) error {
	have, err := Users(ctx, c, name)
	if err != nil {
		return err
	}
	if len(have) > 0 {
		return withCode(kerr.DuplicateResource, hinted(fmt.Errorf("user %q exists already", name), "; change the password with: fanfold user password "+name, ""))
	}
	return StorePassword(ctx, c, name, password)
}

// SetPassword gives a user another password.
func SetPassword(ctx context.Context, c *Client, name, password string) error {
	if err := userExists(ctx, c, name); err != nil {
		return err
	}
	return StorePassword(ctx, c, name, password)
}

func userExists(ctx context.Context, c *Client, name string) error {
	have, err := Users(ctx, c, name)
	if err == nil && len(have) == 0 {
		err = &NoSuchUserError{name}
	}
	return err
}

// NoSuchUserError says that a user does not exist.
type NoSuchUserError struct{ name string }

func (e *NoSuchUserError) Error() string { return e.plain() + " (all users: fanfold user list)" }

func (e *NoSuchUserError) plain() string { return fmt.Sprintf("user %q does not exist", e.name) }

// StorePassword sends what is derived from a password, for each mechanism by itself: a request
// may name a user only once.
func StorePassword(ctx context.Context, c *Client, name, password string) error {
	for _, m := range scram.Mechanisms {
		salt := scram.NewSalt()
		up := kmsg.NewAlterUserSCRAMCredentialsRequestUpsertion()
		up.Name, up.Mechanism, up.Iterations, up.Salt = name, int8(m), scram.MinIterations, salt
		up.SaltedPassword = scram.SaltedPassword(m, password, salt, scram.MinIterations)
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = append(req.Upsertions, up)
		if err := alterUser(ctx, c, name, req); err != nil {
			return err
		}
	}
	return nil
}

// DeleteUser removes a user. Connections that are open stay open.
func DeleteUser(ctx context.Context, c *Client, name string) error {
	have, err := Users(ctx, c, name)
	if err != nil {
		return err
	}
	if len(have) == 0 {
		return &NoSuchUserError{name}
	}
	for _, mechanism := range have[0].Mechanisms {
		m, _ := scram.Named(mechanism)
		del := kmsg.NewAlterUserSCRAMCredentialsRequestDeletion()
		del.Name, del.Mechanism = name, int8(m)
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Deletions = append(req.Deletions, del)
		if err := alterUser(ctx, c, name, req); err != nil && !errors.Is(err, kerr.ResourceNotFound) {
			return err
		}
	}
	return nil
}

func alterUser(ctx context.Context, c *Client, name string, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	doing := fmt.Sprintf("change user %q", name)
	kresp, err := c.change(ctx, req)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	for _, r := range kresp.(*kmsg.AlterUserSCRAMCredentialsResponse).Results {
		if err := answerError(doing, r.ErrorCode, r.ErrorMessage); err != nil {
			return err
		}
	}
	return nil
}
