"""Real providers at which people sign in to Castor, and what must hold with each. `upstream.py` runs them."""
