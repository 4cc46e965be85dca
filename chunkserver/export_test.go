package chunkserver

// Address returns the advertised address. It is valid once the chunkserver has started.
func (s *Server) Address() string { return s.address }
