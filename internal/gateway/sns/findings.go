package sns

import (
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// failureShownFor is how long a failed request is reported if no other request follows it.
const failureShownFor = 10 * time.Minute

// lastFailure describes the latest request to an HTTP subscription's endpoint, which has failed.
type lastFailure struct {
	arn string
	at  time.Time
}

func (g *Gateway) noteResult(t *topic, s *subscription, err error) {
	if err == nil {
		g.failing.Delete(ownQueue(s.names()))
		return
	}
	g.failing.Store(ownQueue(s.names()), lastFailure{arn: s.arn(t), at: time.Now()})
}

// Findings reports the HTTP subscriptions to which this node cannot deliver. It leaves out the error, which may contain the URL.
func (g *Gateway) Findings() (found []finding.Finding) {
	for key, value := range g.failing.Range {
		if failure := value.(lastFailure); time.Since(failure.at) < failureShownFor {
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: key.(queueapi.Queue).Topic,
				What: fmt.Sprintf("the last request to the endpoint of SNS subscription %s failed", failure.arn),
				Fix:  "see the brokers' logs for the error; without a RedrivePolicy, messages are dropped after their retries",
			})
		}
	}
	return found
}
