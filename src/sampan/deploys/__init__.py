"""The step planner and runner that the deploys of projects and of stacks share."""
