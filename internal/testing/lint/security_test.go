package lint_test

import "testing"

// securityTests has what went wrong with logins, ACLs and quotas, here or in other brokers, and
// which test holds it here. Those without a number are classes of published vulnerabilities.
var securityTests = []practice{
	{"1. a client without TLS comes to a TLS port", "broker/login_test.go", "TestPlainClientAtTLSPort", "it answers with"},
	{"2. Metadata comes before the login", "broker/login_test.go", "TestRequestsBeforeTheLogin", "metadata first"},
	{"3. ApiVersions v99, then v0, then the login", "broker/login_test.go", "TestRequestsBeforeTheLogin", "ApiVersions v99"},
	{"4. PLAIN for alice with bob's name and password", "broker/login_test.go", "TestNobodyLogsInAsSomebodyElse", "alice\\x00bob\\x00bobs-password"},
	{"5. the user a,b=c logs in by SCRAM", "broker/login_test.go", "TestLogin", "scram256(\"a,b=c\""},
	{"6. an unknown user asks SCRAM for a salt, twice", "broker/login_test.go", "TestUnknownUserGetsASalt", "one != again"},
	{"7. a SCRAM proof of 65 bytes", "broker/login_test.go", "TestLongProof", "65)"},
	{"8. a token signed (HS256) with the provider's public key", "broker/token_login_test.go", "TestTokenLogin", "signed with the public key"},
	{"9. a second login on a connection, as another user", "broker/login_test.go", "TestReauthentication", "as bob"},
	{"10. Produce after the login has expired", "broker/login_test.go", "TestReauthentication", "after the login has expired"},
	{"11. READ is denied, ALL allowed", "broker/access_test.go", "TestReadDeniedAllAllowed", "metadata"},
	{"12. everyone may use what no ACL covers, and one is for alice", "broker/access_test.go", "TestAllowEveryoneIfNoACLFound", "fetch of another topic"},
	{"13. READ is revoked within a fetch session", "broker/access_test.go", "TestReadRevokedWithinSession", "fetch after the right is gone"},
	{"14. Java's default producer has WRITE on one topic", "broker/access_test.go", "TestWriteOnOneTopicIsEnoughToProduce", "producer id"},
	{"15. CreateTopics of a topic that exists, without rights", "broker/access_test.go", "TestCreateExistingTopicWithoutRights", "existing topic"},
	{"16. Metadata of a hidden topic and of an absent one", "broker/access_test.go", "TestHiddenLooksLikeMissing", "tells what exists"},
	{"17. an ACL for the host ::1, however it is written", "internal/auth/acl/acl_test.go", "TestAllowed", "0:0:0:0:0:0:0:1"},
	{"18. a client ignores that it is throttled", "broker/quotas_test.go", "TestClientThatIgnoresThrottling", "throttled"},
	{"19. a quota is no number", "broker/quotas_test.go", "TestQuotaThatIsNoNumber", "math.NaN()"},
	{"20. a certificate is replaced while clients are connected", "broker/login_test.go", "TestCertificateIsReplaced", "old.wantIn()"},

	{"unsigned tokens", "broker/token_login_test.go", "TestTokenLogin", "\"unsigned\""},
	{"a skipped step: another nonce in the last message of SCRAM", "internal/auth/scram/server_test.go", "TestAlteredMessages", "nonce"},
	{"validated before authorized: an error tells what a config is", "broker/access_test.go", "TestBadConfigWithoutRights", "the message says more"},
	{"an API forgotten, so that it needs no rights", "broker/access_test.go", "TestEveryKeyForEveryPrincipal", "range apis"},
	{"counts believed before the login", "broker/login_test.go", "TestCountsBeforeTheLogin", "bytes were allocated"},
	{"some bytes that become gigabytes when decompressed", "protocol/record/records_test.go", "TestLyingFramesAreRefused", "zstd of a TiB"},
	{"a client's request at the port for nodes", "replication/peer/hostile_test.go", "TestHostileHandshakes", "a Kafka client"},
	{"passwords in the log", "broker/login_test.go", "TestLogin", "the log has"},
	{"a session resumed after its authority was forgotten", "broker/login_test.go", "TestForgottenAuthorityIsNotResumed", "the session was resumed"},
}

// TestSecurityIsTested misses tests that are gone.
func TestSecurityIsTested(t *testing.T) { checkPractice(t, securityTests) }
