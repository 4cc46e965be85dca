package apistate

import (
	"regexp"
	"strings"
)

// causeMax bounds the length of a cause that an incident quotes, in bytes.
const causeMax = 160

var (
	// internalForm matches the words that only the verbose status has.
	internalForm = regexp.MustCompile(`(?i)\b(chunkserver|copyset|metaserver|etcd|leader|voter|learner|raft|feature level)s?\b`)
	// literalForm matches what a user has to type as it is: the name of a command, a list of roles, or a name in quotes.
	literalForm = regexp.MustCompile(`ashlar (cluster )?[a-z-]+|--roles \S+|"[\w.-]+"`)
	// sentenceEnd matches the end of a sentence or a line.
	sentenceEnd = regexp.MustCompile(`[.?!] [A-Z]|\n`)
)

// Internal returns the first word of a text that needs knowledge of the cluster's internals, or "". Incidents and notes
// do without such words, and speak of machines, disks, volumes and hosts.
func Internal(text string) string {
	return internalForm.FindString(literalForm.ReplaceAllString(text, ""))
}

// Service returns the name that the plain status has for the role of a daemon.
func Service(role string) string {
	switch role {
	case "metaserver":
		return "metadata service"
	case "etcd":
		return "metadata store"
	}
	return role
}

// ShortCause returns the part of a daemon's error that an incident may quote, without a full stop. It is empty if there
// is none. That part is the first sentence. Of a chain such as "copyset 3: write: no space left", it is the longest end
// that is short and names no internals.
func ShortCause(cause string) string {
	cause = strings.TrimSpace(cause)
	if end := sentenceEnd.FindStringIndex(cause); end != nil {
		cause = cause[:end[0]+1]
	}
	for len(cause) > causeMax || Internal(cause) != "" {
		_, cause, _ = strings.Cut(cause, ": ")
	}
	return strings.TrimRight(cause, ". \n")
}
