"""Choose, plan and describe the rollback of a project."""
