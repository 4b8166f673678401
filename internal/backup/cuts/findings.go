package cuts

import (
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
)

// overdueAfter allows a daily backup to be two hours late, as the FanfoldBackupIsOld alert does.
const overdueAfter = 26 * time.Hour

// Findings reports an overdue backup. A cluster that was never backed up is not expected to have one.
func (s *Service) Findings() []finding.Finding {
	age, exists := s.backupAge()
	if !exists || age <= overdueAfter {
		return nil
	}
	return []finding.Finding{{
		Severity: finding.Warning,
		What:     "the newest backup is " + units.FormatAge(age.Milliseconds()) + " old",
		Fix:      "check the job that runs: fanfold backup create",
	}}
}

// backupAge returns the age of the newest complete backup.
func (s *Service) backupAge() (_ time.Duration, exists bool) {
	last, _ := s.node.Image().Definition(lastKey)
	millis, err := strconv.ParseInt(last.Value, 10, 64)
	return max(0, s.host.Now().Sub(time.UnixMilli(millis))), err == nil
}
