// Package format parses the text that people type and formats the text that they read. The command line, the console
// and the daemons' configuration share it, so that a size or a duration is written the same way everywhere.
//
//	size.go, duration.go  sizes in binary units; durations and ages
//	stats.go, text.go     rates and latencies; table cells and lists
//	input.go, yaml.go     files and arguments, which editors and word processors may have altered
//	read.go               reading a file that a user has named, up to a limit
//	escape.go             text from users, hosts and daemons, made safe for a terminal
package format
