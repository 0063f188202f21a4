"""`zkstore access`: `program` reads the arguments and runs the work, and `output` formats the result."""
