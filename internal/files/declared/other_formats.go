package declared

import (
	"errors"
	"regexp"
)

// otherFormats are the files of other products that people try to apply.
var otherFormats = []struct {
	mark   *regexp.Regexp
	advice string
}{
	{
		regexp.MustCompile(`(?m)^[^#\n]*\bapiVersion"?\s*:\s*["']?kafka\.strimzi\.io/`),
		"these are resources of Strimzi, which Fanfold does not read; write each KafkaTopic as an entry of topics, and each KafkaUser as one of users",
	},
	{
		regexp.MustCompile(`(?m)^[ \t]*(include classpath\("application\.conf"\)|(queues|rest-sqs|node-address)[ \t=]*\{|(rest-sqs|node-address|queues)\.[\w."-]+[ \t]*[={])`),
		"this is a configuration of ElasticMQ, which Fanfold does not read; write each queue as an entry of sqs_queues, with the attributes of AWS",
	},
}

// otherFormat returns an error with the name of the format that a refused text has, or nil.
func otherFormat(text string) error {
	for _, f := range otherFormats {
		if f.mark.MatchString(text[:min(len(text), maxBytes)]) {
			return errors.New(f.advice + "; see: fanfold apply --help")
		}
	}
	return nil
}
