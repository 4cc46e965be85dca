package adminapi

// JoinCommand returns the command with which a new machine joins. On a terminal it asks for the machine's disks.
func JoinCommand(token string) string { return "ashlar setup --join " + token }
