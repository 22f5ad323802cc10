"""What an operator uses: command-line tools, the guides' commands, a terminal and a browser."""
