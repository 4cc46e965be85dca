package layout

// ChunkserversMax is the maximum number of chunkservers in a cluster. Each one keeps the addresses of all others.
const ChunkserversMax = 10000
