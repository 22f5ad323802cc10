module tests

go 1.21

require heliograph v0.0.0

replace heliograph => ../../../../src/testing/packages/go
