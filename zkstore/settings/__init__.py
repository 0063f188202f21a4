"""How a setting is declared, and the settings of the pure core. `server.config` adds the others, and loads them all."""
