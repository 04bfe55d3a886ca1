"""Rolling updates, rollbacks and history for released engines, with the client running the steps.

Only code that has found the feature `project-changes` or `change-control` missing calls this
package.
"""
