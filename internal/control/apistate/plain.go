package apistate

import (
	"regexp"
	"slices"
	"strings"
)

// causeMax bounds the length of a cause that an incident quotes, in bytes.
const causeMax = 160

var (
	// internalForm matches the words that only the verbose status has.
	internalForm = regexp.MustCompile(`(?i)\b(chunkserver|copyset|metaserver|etcd|leader|voter|learner|raft|raftlog|multiraft|groupcommit|blockstore|feature level)s?\b`)
	// literalForm matches what a user has to type as it is: the name of a command, a list of roles, or a name in quotes.
	literalForm = regexp.MustCompile(`ashlar (cluster )?[a-z-]+|--roles \S+|"[\w.-]+"`)
	// pathForm matches a path or a URL.
	pathForm = regexp.MustCompile(`\S*/\S*`)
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

// ShortCause returns the part of a daemon's error that an incident may quote, without a full stop: the end of its first
// sentence. Of a chain such as "copyset 3: write: no space left", it omits the context that names internals or is too
// long. The last element is the cause, and may have a user's names, so it stays whatever its words are.
func ShortCause(cause string) string {
	cause = strings.TrimSpace(cause)
	if end := sentenceEnd.FindStringIndex(cause); end != nil {
		cause = cause[:end[0]+1]
	}
	chain := strings.Split(strings.TrimRight(cause, ". \n"), ": ")
	short := chain[len(chain)-1]
	for _, context := range slices.Backward(chain[:len(chain)-1]) {
		longer := context + ": " + short
		if len(longer) > causeMax || Internal(pathForm.ReplaceAllString(context, "")) != "" {
			break
		}
		short = longer
	}
	if len(short) > causeMax {
		return "…" + strings.ToValidUTF8(short[len(short)-causeMax:], "")
	}
	return short
}

// DiskCause returns the end of a chunkserver's error about its disk, such as "input/output error". The rest only says
// which file met the error first.
func DiskCause(diskError string) string {
	chain := strings.Split(ShortCause(diskError), ": ")
	return chain[len(chain)-1]
}
