//go:build processes && unix

package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
)

// checkRetryToken repeats the two publishes of the sample's token. The partition must refuse the earlier one,
// recognise the later one, and store neither again.
func (r *storedRelease) checkRetryToken() {
	stamps := strings.Fields(r.ask("consume", "signups", "-q", "-e", "-f", `%T\n`))
	published := time.UnixMilli(decode[int64](r.t, stamps[0]))

	earlier := r.publishSignup(0)
	later := r.publishSignup(1)

	// A node forgets a token after a day, and first looks for such tokens a minute after its start.
	if time.Since(published) > 24*time.Hour && time.Since(r.opened) > time.Minute {
		r.t.Log("the retry token is not checked, because the nodes have run long enough to forget it")
		return
	}
	want(r.t, earlier, `"code":"conflict"`)
	want(r.t, later, `"job":"signups:0:1"`)
	compareLines(r.t, "signups", sortedLines(r.ask("consume", "signups", "-q", "-e")), []string{"signup 0\n", "signup 1\n"})
}

// publishSignup repeats the publish that had this number in its token, and returns the body of the response.
func (r *storedRelease) publishSignup(number int) string {
	url := "http://" + r.web + "/v1/topics/signups/messages"
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost, url, strings.NewReader("signup "+strconv.Itoa(number)))
	if err != nil {
		r.t.Fatal(err)
	}
	req.Header.Set("Fanfold-Retry-Token", "token-of-the-sample."+strconv.Itoa(number))
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		r.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		r.t.Fatal(err)
	}
	return string(body)
}

// checkDeath reads the ending of a job that has no dead letter, so its error and history must come from the results topic.
func (r *storedRelease) checkDeath() {
	keptUntil, err := time.Parse(time.RFC3339, strings.TrimSpace(r.listed("death-kept-until.txt")))
	if err != nil {
		r.t.Fatal(err)
	}
	want(r.t, r.ask("consume", "results.bounced", "-q", "-e", "-f", `%k %h\n`), "bounced:0:0 fanfold.ending=", "no funds")

	type shownJob struct {
		Ending      string
		LastFailure string `json:"last_failure"`
		History     any
	}
	then := decode[shownJob](r.t, r.listed("history-bounced.txt"))
	now := decode[shownJob](r.t, r.ask("job", "show", "bounced:0:0", "-o", "json"))
	waited := fanfold(r.t, "", "job", "wait", "bounced:0:0", "--for", "1m", "--brokers", r.brokers)
	if time.Now().After(keptUntil) {
		return
	}
	if then.Ending != "dead" || then.History == nil || !reflect.DeepEqual(now, then) {
		r.t.Errorf("the dead job was %+v, and is %+v", then, now)
	}
	want(r.t, waited.stderr, "is dead: Declined: no funds")
}

// checkCommentKinds reads the stored export of the mirror's source, whose schedule is paused.
func (r *storedRelease) checkCommentKinds() {
	ctx := r.t.Context()
	c, err := admin.Connect(ctx, admin.Options{Brokers: strings.Split(r.brokers, ","), Timeout: readyWithin, Version: "test"})
	if err != nil {
		r.t.Fatal(err)
	}
	defer c.Close()

	definitions, err := mirror.StoredDefinitions(ctx, c, "refunds")
	if err != nil {
		r.t.Fatal(err)
	}
	isPause := func(c declared.Comment) bool {
		return c.Kind == declared.IsPaused && strings.Contains(c.Entry, "yearly")
	}
	if !slices.ContainsFunc(definitions.Comments, isPause) {
		r.t.Errorf("no comment has the pause of the schedule: %+v", definitions.Comments)
	}

	// StoredDefinitions infers missing kinds from the texts, so only the stored bytes show that the sample has them.
	mirrors, _, err := admin.ListMirrors(ctx, c, "refunds")
	if err != nil {
		r.t.Fatal(err)
	}
	part := &mirrorwire.ExportPart{Export: mirrorwire.Export{Cluster: mirrors[0].Source.Cluster}}
	answer, err := c.CallMirrors(ctx, mirrorwire.Call{ReadExport: part})
	if err != nil {
		r.t.Fatal(err)
	}
	zip, err := gzip.NewReader(bytes.NewReader(answer.Export.Data))
	if err != nil {
		r.t.Fatal(err)
	}
	stored, err := io.ReadAll(zip)
	if err != nil {
		r.t.Fatal(err)
	}
	want(r.t, string(stored), `"kind":"paused"`)
}
