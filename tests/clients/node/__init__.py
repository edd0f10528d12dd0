"""The clients for Node. The manual's blocks are modules, which the programs load."""
