package layout

// ChunkserversMax is the most chunkservers that a cluster may have. Each of them keeps the addresses of all others.
const ChunkserversMax = 10000
