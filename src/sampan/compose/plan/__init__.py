"""Plans that lead from the observed state to the wanted one; `up` and `down` as a whole."""
