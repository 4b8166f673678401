package peercall

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"testing"
)

func encode[Q request[Q], A answer[A]](c LeaderCall[Q, A], req Q) []byte {
	return req.pack().encode(Call(c))
}

func parse[Q request[Q], A answer[A]](c LeaderCall[Q, A], b []byte) (req Q, err error) {
	f, err := parseFrame(Call(c), b)
	return req.unpack(f), err
}

// released checks a request and its answer against their bytes, in both directions.
func released[Q request[Q], A answer[A]](c LeaderCall[Q, A], req Q, a A) func(*testing.T, []byte, []byte) {
	return func(t *testing.T, requestBytes, answerBytes []byte) {
		if got := encode(c, req); !bytes.Equal(got, requestBytes) {
			t.Errorf("the request is %x, want %x", got, requestBytes)
		}
		if got, err := parse(c, requestBytes); err != nil || !reflect.DeepEqual(got, req) {
			t.Errorf("the request is read as %+v, %v", got, err)
		}
		if got := encodeAnswer(a.pack()); !bytes.Equal(got, answerBytes) {
			t.Errorf("the answer is %x, want %x", got, answerBytes)
		}
		number, body, err := parseAnswer(answerBytes)
		clear(answerBytes) // the connection uses them again
		var none A
		if got := none.unpack(number, body); err != nil || !reflect.DeepEqual(got, a) {
			t.Errorf("the answer is read as %+v, %v", got, err)
		}
	}
}

// The file has a line for each case, with the bytes of feature level 7. Its lines never change.
func TestLeaderCallsStayAsReleased(t *testing.T) {
	golden, err := os.ReadFile("testdata/leader_calls.txt")
	if err != nil {
		t.Fatal(err)
	}
	lines, k := bytes.NewReader(golden), Key{"g", [16]byte{9}, 7}
	for _, check := range []func(*testing.T, []byte, []byte){
		released(HighWatermark, k, Watermark{9}),
		released(Wake, k, Watermark{9}),
		released(Rewind, RewindRequest{Key: k, Offset: -1}, RedriveAnswer{HighWatermark: 9, Failure: []byte{}}),
		released(View, ViewRequest{Key: k, From: 1, MaxRuns: 2}, ViewAnswer{HighWatermark: 9, View: []byte("v")}),
		released(Purge, PurgeRequest{Key: k, First: 1, Last: 2}, PurgeAnswer{HighWatermark: 9}),
		released(Purge, PurgeRequest{Key: k, Last: 2, All: true}, PurgeAnswer{HighWatermark: 9}),
		released(Redrive, RedriveRequest{Key: k, First: 1, Last: 2, DelayMillis: 3}, RedriveAnswer{HighWatermark: 9, Failure: []byte{1, 0, 1}}),
		released(EndTransaction, EndTransactionRequest{Key: k, Producer: 5, Epoch: 6, Commit: true}, Watermark{9}),
		released(EndTransaction, EndTransactionRequest{Key: k, Producer: 5, Epoch: 6, Raised: true}, Watermark{9}),
		released(EpochEnd, EpochEndRequest{Key: k, Epoch: 2}, EpochEndAnswer{Offset: 9}),
		released(TransactionOpen, TransactionOpenRequest{Key: Key{"", k.Topic, 7}, Producer: 1, MarkerTopic: "g", MarkerPartition: 2}, TransactionOpenAnswer{Open: true}),
		released(Take, TakeRequest{Key: k, Lease: 1, MaxJobs: 2, LockMillis: 3, Flags: TakeSameKey | TakeAgain}, TakeAnswer{Result: []byte{0, 7}}),
		released(Take, TakeRequest{Key: k, Flags: TakeAnyway | TakeOnlyAgain}, TakeAnswer{Referred: true, MoreUrgent: 4, Result: []byte{0, 7}}),
		released(Take, TakeRequest{Key: k, Flags: TakeThorough}, TakeAnswer{AllLocked: true, Result: []byte{0, 7}}),
		released(Watch, WatchRequest{Key: k, WaitMillis: 3}, ReadyAnswer{Ready: 9, Result: []byte{0, 7}}),
		released(Settle, SettleRequest{Key: k, Lease: 1, Verdict: 2, Exact: true, Deliveries: 4, TimeMillis: 3, Jobs: []byte("j")}, ResultAnswer{Result: []byte{0, 7}}),
		released(Settle, SettleRequest{Key: k, Late: true, Jobs: []byte("j")}, ResultAnswer{Result: []byte{0, 7}}),
		released(Publish, PublishRequest{Key: k, Headers: 2, Batch: []byte("b")}, PublishAnswer{BaseOffset: 9, Result: []byte{0, 7}}),
		released(Count, k, ResultAnswer{Result: []byte{0, 7}}),
		released(Load, k, Done{}),
		released(ReportPermits, k, ChoreAnswer{NotBegun: true}),
		released(ClaimAll, k, ChoreAnswer{}),
		released(Hold, HoldRequest{Key: k, Lease: 1, MaxJobs: 2, LockMillis: 3, Round: []byte("r")}, ReadyAnswer{Ready: 9, Result: []byte{0, 7}}),
	} {
		var name string
		var request, answer []byte
		if _, err := fmt.Fscanf(lines, "%s %x %x\n", &name, &request, &answer); err != nil {
			t.Fatal(err)
		}
		t.Run(name, func(t *testing.T) { check(t, request, answer) })
	}
}

func TestAWatchCarriesWhetherItIsEarly(t *testing.T) {
	want := WatchRequest{WaitMillis: 3, Early: true}
	if got := (WatchRequest{}).unpack(want.pack()); got != want {
		t.Errorf("it is read as %+v", got)
	}
}

func TestPurgeAnswerCarriesItsCounts(t *testing.T) {
	want := PurgeAnswer{HighWatermark: 9, Counted: true, Jobs: 5, Locked: 2}
	number, body, err := parseAnswer(encodeAnswer(want.pack()))
	if err != nil {
		t.Fatal(err)
	}
	if got := (PurgeAnswer{}).unpack(number, body); got != want {
		t.Errorf("it is read as %+v", got)
	}
	if got := (Watermark{}).unpack(number, body); got.HighWatermark != 9 {
		t.Errorf("an earlier release reads it as %+v", got)
	}
}
