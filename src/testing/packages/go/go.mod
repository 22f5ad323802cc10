module heliograph

go 1.21
