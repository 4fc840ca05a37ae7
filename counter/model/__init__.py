"""What a counter is: its name, and its windows. These are pure functions and immutable values."""
