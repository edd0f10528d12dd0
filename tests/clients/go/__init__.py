"""The clients for Go. The manual's blocks are compiled into the program of each folder."""
