"""Names, ports, codes and limits on which several of our processes must agree."""
