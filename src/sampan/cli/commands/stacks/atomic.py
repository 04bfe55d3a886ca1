"""`stack deploy --atomic`: check, build, and send a release that the swarm's leader installs."""

import os
from contextlib import suppress

from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.commands.compose.image_provider import CliImages
from sampan.cli.commands.compose.releases.deploy import MAX_PLAN_ATTEMPTS
from sampan.cli.commands.stacks.context import StackContext
from sampan.cli.commands.stacks.files import make_load_options
from sampan.cli.serviceflags.references import make_auth_headers
from sampan.client.errors import EngineError
from sampan.compose.api import Json
from sampan.compose.apply.changes import PlanOutdated, make_change_id
from sampan.compose.apply.progress import report_step
from sampan.compose.load.load import load_project
from sampan.compose.plan.convergence import fetch_images
from sampan.compose.stack.atomic.plan import AtomicPlan, plan_atomic, prepare_project
from sampan.compose.stack.changes import StackChanges
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.wire.extensions.features import STACK_RELEASES

_CONFLICT = 409


class _AdoptingChanges(StackChanges):
    LOST_HINT = (
        "the manager finishes the adoption, or starts the Compose project again; "
        "`sampan stack ls` and `sampan compose ls` show the result"
    )

    def adopt(self, request: Json) -> None:
        """Run an AdoptionRequest as `deploy` runs a deploy."""
        self._follow_or_cancel(self._post("adoption", request), request["Id"])

    def cancel(self, change: str, *, for_rollback: bool = False) -> None:
        self._client.post(f"{self._path}/adoption/{change}/cancel")


class AtomicDeploy:
    """One atomic deploy. The constructor loads the files as `compose` does."""

    def __init__(self, context: StackContext) -> None:
        flags = context.flags
        context.api.client.require(STACK_RELEASES, "stack deploy --atomic")
        if flags.is_set("detach") and flags.get_bool("detach"):
            context.warn("--detach has no effect: an atomic deploy waits for its result")
        self._context = context
        options = make_load_options(context.cli, flags, context.name)
        self._project = prepare_project(load_project(options))
        if not self._project.services:
            raise InvalidArgument("the Compose files define no service")
        for warning in self._project.warnings:
            context.warn(warning)
        policy = flags.get_text("resolve-image")
        self._pull = policy if flags.is_set("resolve-image") and policy != "changed" else ""
        self._is_confirmed = flags.get_bool("yes")

    def plan(self) -> AtomicPlan:
        """Return the plan and print its warnings. Raises InvalidArgument with all refusals."""
        context = self._context
        prune = context.flags.get_bool("prune")
        plan = plan_atomic(
            context.api, self._project, context.make_changes(), prune=prune, pull=self._pull
        )
        for warning in plan.findings.warnings:
            context.warn(warning)
        plan.findings.check(context.name)
        return plan

    def run(self) -> None:
        """Deploy the stack and print its release. Raises SampanError if the deploy fails."""
        context = self._context
        plan = self.plan()
        self._confirm_adoption(plan)
        with context.open_display("Deploying") as display:
            images = CliImages(context, self._project, display)
            fetch_images(self._project, plan.images.plan_actions(), images)
            plan = self._deploy(display)
        for name in sorted(plan.state.specs.keys() - self._project.services.keys()):
            if not plan.request["Prune"]:
                context.warn(f"service {name} is no longer in the files; --prune removes it")
        if stack := context.make_changes().find_stack():
            state = "is at" if plan.changed else "is up to date at"
            context.println(f"Stack {context.name} {state} release {stack['Release']}")

    def _confirm_adoption(self, plan: AtomicPlan) -> None:
        """Raise Conflict if the plan adopts a Compose project without the user's consent."""
        if self._is_confirmed or not plan.state.is_adopting:
            return
        manager = plan.state.get_hostname(plan.state.manager)
        notice = (
            f"{self._context.name} is a Compose project on {manager}. The stack adopts its volumes "
            "and domains, with a short downtime. Its containers are removed, "
            "with any files outside their volumes"
        )
        if not (os.isatty(0) and self._context.cli.confirm(f"{notice}.")):
            raise Conflict(f"nothing was changed: {notice}", hint="to accept that, add --yes")
        self._is_confirmed = True

    def _deploy(self, display: StepDisplay) -> AtomicPlan:
        """Wait for other changes, then plan and deploy; return the plan that was executed."""
        for _ in range(MAX_PLAN_ATTEMPTS):
            self._context.make_changes(display).await_idle()
            plan = self.plan()
            with display.suspended():
                self._confirm_adoption(plan)
            with suppress(PlanOutdated):
                self._send(plan, display)
                return plan
        raise PlanOutdated(self._context.name)

    def _send(self, plan: AtomicPlan, display: StepDisplay) -> None:
        context = self._context
        request = plan.request
        request["Id"] = make_change_id()
        for service in request["Services"]:
            image = plan.images.by_service[service["Name"]]
            if image.details is None:
                raise NotFound(f"No such image: {image.reference}", hint="pull it on the manager")
            send = context.flags.get_bool("with-registry-auth") and not image.id
            headers = make_auth_headers(context.cli, service["Spec"], send=send)
            service["RegistryAuth"] = headers.get("X-Registry-Auth", "")
        if plan.state.is_adopting:
            self._copy_images(plan, display)
        for file in plan.files:
            if not file.exists:
                self._create(file.kind, file.body, display)
        if plan.state.is_adopting:
            _AdoptingChanges(context.api, context.name, display, context.warn).adopt(
                {**request, "Networks": plan.networks, "Volumes": plan.renames}
            )
            return
        for network in plan.networks:
            self._create("network", network, display)
        context.make_changes(display).deploy(request)

    def _copy_images(self, plan: AtomicPlan, display: StepDisplay) -> None:
        """Copy the images to the other managers while the Compose project still serves."""
        context = self._context
        path = f"/sampan/stacks/{context.name}/adoption/images"
        names = {image.id: image.reference for image in plan.images.by_service.values() if image.id}
        for image_id, name in names.items():
            try:
                with report_step(display, f"Image {name}", "Copying to managers", "Copied"):
                    context.api.client.post(path, [("id", image_id)])
            except EngineError as error:
                context.warn(f"image {name} will be copied during the downtime: {error.detail}")

    def _create(self, kind: str, body: Json, display: StepDisplay) -> None:
        """Create an object. Raises PlanOutdated if a concurrent deploy has created it."""
        try:
            with report_step(display, f"{kind.capitalize()} {body['Name']}", "Creating", "Created"):
                self._context.api.client.post(f"/{kind}s/create", body=body)
        except EngineError as error:
            if error.status != _CONFLICT:
                raise
            raise PlanOutdated(self._context.name) from error
