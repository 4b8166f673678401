package aws

import (
	"net/http"

	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// AccessKeys returns the Verify that checks Signature Version 4 against the access keys of the cluster's
// users. A request that names such a key needs the right signature, also where anybody may call.
func AccessKeys(queues *queueapi.Service) Verify {
	return func(r *http.Request, body []byte, from queueapi.Caller, mayBeAnonymous bool) (queueapi.Caller, string, error) {
		named := credentialOf(r)
		region := named.region
		if mayBeAnonymous && !queues.HasAccessKey(named.key) {
			return from, region, nil
		}
		s, wrong := sigv4.Parse(r)
		switch {
		case wrong != nil:
			return from, region, IncompleteSignature.Errorf("%v", wrong)
		case s == nil:
			return from, region, IncompleteSignature.Errorf("The URL has X-Amz-Credential, but no X-Amz-Signature.")
		case s.Service != "sqs" && s.Service != "sns" && s.Service != "sts":
			return from, region, SignatureDoesNotMatch.Errorf("Credential should be scoped to correct service: 'sqs', 'sns' or 'sts'.")
		}
		c, err := queues.LoginAccessKey(from, s.KeyID, func(secret string) error {
			if wrong = s.Check(r, body, secret, queues.Now()); wrong != nil {
				return wrong
			}
			return nil
		})
		if wrong != nil {
			err = SignatureDoesNotMatch.Errorf("%v", wrong)
		} else if err != nil {
			err = InvalidClientTokenID.Errorf("The security token included in the request is invalid. No user has this access key: see fanfold user key create.")
		}
		return c, s.Region, err
	}
}
