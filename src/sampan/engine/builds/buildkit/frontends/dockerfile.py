"""The dockerfile.v0 frontend: from a client's request to built images and their caches.

    attributes -> Dockerfile, .dockerignore -> Builder (fetches the context when needed) -> State

Failures carry the Dockerfile lines that caused them.
"""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from sampan.builder.build_spec import BuildSpec, parse_epoch_ns
from sampan.builder.cache.namespace import get_cache_namespace
from sampan.builder.cache.records import SolvedStep
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, parse_dockerfile
from sampan.builder.dockerfile.syntax import find_syntax
from sampan.builder.files.context import ContextTree, read_ignore_rules
from sampan.builder.lower.scope import list_unused_arguments
from sampan.builder.lower.stage import parse_environment
from sampan.builder.named_contexts import ContextFiles, NamedContext
from sampan.builder.ops.source import BuildContext, LocalBuildContext
from sampan.engine.builds.buildkit.build_call import BuildCall, CustomFrontend, FrontendResult
from sampan.engine.builds.buildkit.export.attestations import AttestationInputs
from sampan.engine.builds.buildkit.failures import format_failure, make_failure, make_source_detail
from sampan.engine.builds.buildkit.frontends.images import is_built_in
from sampan.engine.builds.buildkit.frontends.lint import describe_lint
from sampan.engine.builds.buildkit.frontends.named_contexts import get_input, resolve_named_contexts
from sampan.engine.builds.buildkit.frontends.options import FrontendOptions, parse_options
from sampan.engine.builds.buildkit.frontends.outline import (
    OUTLINE_REQUEST,
    TARGETS_REQUEST,
    describe_outline,
    describe_targets,
)
from sampan.engine.builds.buildkit.frontends.platforms import PLATFORM_SEPARATOR, split_by_platform
from sampan.engine.builds.buildkit.jobs import BuildJob, BuildJobs
from sampan.engine.builds.buildkit.session.client_files import (
    ClientFiles,
    DockerfileText,
    FetchedContext,
    list_source_paths,
)
from sampan.engine.builds.buildkit.session.uploads import POSTED_URL, PostedUploads
from sampan.engine.builds.buildkit.vertices import Vertices
from sampan.engine.builds.builds import EmptyDockerfile
from sampan.engine.builds.caches import INLINE
from sampan.errors import InvalidArgument, NotFound, SampanError
from sampan.lib.go import gotime
from sampan.oci.platform import Platform
from sampan.store.images import Image
from sampan.wire.buildkit.common import SourceInfo
from sampan.wire.buildkit.session import UPLOAD_URL

_CMDLINE_ATTRIBUTE = "cmdline"  # set by a frontend, which has read the `# syntax=` line already


async def build_dockerfile(
    jobs: BuildJobs,
    posted_uploads: PostedUploads,
    frontend: str,
    attributes: Mapping[str, str],
    call: BuildCall,
) -> FrontendResult:
    """Build a Dockerfile, answer a subrequest, or return the custom frontend that it names.

    Warns about unknown attributes, and exports the requested caches. Raises CallFailed with the
    message and details that BuildKit clients display.
    """
    try:
        options = parse_options(frontend, attributes)
        call.vertices.explain = options.explain
        for name in options.unknown_attributes:
            call.vertices.warn(f"[Warning] the frontend attribute {name} has no effect here")
        async with jobs.open(
            replace(call, cache_namespace=get_cache_namespace(options.spec.build_args))
        ) as job:
            files = ClientFiles(job, options.sessions, options.shared_keys)
            run = job.builds.workers.run
            named_contexts = await run(
                resolve_named_contexts, {} if options.subrequest else options.named_contexts, files
            )
            tree, source = await _read_dockerfile(files, options, posted_uploads)
            syntax = None if _CMDLINE_ATTRIBUTE in attributes else find_syntax(source.text)
            if syntax is not None and not is_built_in(syntax[0]):
                return FrontendResult(delegate=CustomFrontend(*syntax))
            ignore = source.ignore
            if ignore is None and tree is not None:
                rules = await run(read_ignore_rules, tree, source.name)
            else:
                if ignore is None:
                    ignore = await files.fetch_ignore_file(options.context_directory)
                rules = IgnoreRules(ignore)
            if options.subrequest:
                return await run(_handle_subrequest, job, options, source, rules)
            dockerfile = await run(_parse, source, options.spec.target, call.vertices)
            if tree is None:
                used_paths = list_source_paths(dockerfile)
                context: BuildContext = FetchedContext(
                    files, options.context_directory, ignore=ignore, paths=used_paths
                )
            else:
                context = LocalBuildContext(tree.without(rules.is_excluded) if rules else tree)
            spec = _make_spec(job, options, dockerfile, named_contexts, rules)
            return await _build_platforms(job, options, source, spec, context)
    except SampanError as error:
        raise make_failure(error) from error


async def _read_dockerfile(
    files: ClientFiles, options: FrontendOptions, posted_uploads: PostedUploads
) -> tuple[ContextTree | None, DockerfileText]:
    """Return the context, or None if it is a client directory, and the Dockerfile.

    The Dockerfile is read from a fetched context, unless the client supplies it separately. Client
    directories are checked against the source policy.
    """
    job = files.job
    tree = None
    if (path := await _fetch_context(job, options, posted_uploads)) is not None:
        tree, name = await job.open_context(path, options.spec.filename)
        inputs = job.call.inputs
        is_separate = (
            options.context_directory in inputs and options.dockerfile_directory not in inputs
        )
        if not (options.has_own_dockerfile or is_separate):
            text = await job.builds.workers.run(tree.read_text, name)
            return tree, DockerfileText(name, text, None)
    elif job.policy is not None:
        for directory in (options.dockerfile_directory, options.context_directory):
            await job.policy.check_directory(directory)
    return tree, await files.fetch_dockerfile(options.dockerfile_directory, options.spec.filename)


async def _fetch_context(
    job: BuildJob, options: FrontendOptions, posted_uploads: PostedUploads
) -> Path | None:
    """Fetch a context that is another build's result, an upload or a URL, and return its path.

    Returns None for a client directory.
    """
    url = options.context_url
    if options.context_directory in job.call.inputs:
        state = await job.builds.workers.run(get_input, job, options.context_directory)
        return (await job.stack.enter_async_context(job.builds.mount_readonly(state))).root
    if url.startswith(POSTED_URL):
        await posted_uploads.receive(url, job.scratch / "upload")
        return job.scratch / "upload"
    if url.startswith(UPLOAD_URL):
        assert job.call.uploads is not None
        return await job.call.uploads.fetch(url)
    return (
        await job.downloader.fetch_context(url, keep_git_dir=options.keeps_git_dir) if url else None
    )


def _handle_subrequest(
    job: BuildJob, options: FrontendOptions, source: DockerfileText, rules: IgnoreRules
) -> FrontendResult:
    """Answer `--check` or `--call`, with the result as metadata.

    Only a check reports an invalid Dockerfile instead of raising. It reads the environment of local
    base images, and pulls none.
    """

    def find_environment(name: str) -> Mapping[str, str] | None:
        try:
            return parse_environment(job.builds.images.resolve(name).spec.config)
        except (NotFound, InvalidArgument):
            return None

    text = source.text
    build_args = options.spec.build_args
    if options.subrequest == TARGETS_REQUEST:
        description = describe_targets(parse_dockerfile(text), text)
    elif options.subrequest == OUTLINE_REQUEST:
        description = describe_outline(
            parse_dockerfile(text), text, build_args, options.spec.target
        )
    else:
        description = describe_lint(
            source.name,
            text,
            build_args,
            excluded=rules.lint_predicate,
            environment_of=find_environment,
        )
    return FrontendResult(metadata=description)


def _parse(source: DockerfileText, target: str, vertices: Vertices) -> Dockerfile:
    """Parse the file, check that it has the target, and give its text to `vertices`.

    Raises CallFailed with the offending lines, also for an empty file.
    """
    try:
        if not source.text:
            raise EmptyDockerfile(source.name)
        dockerfile = parse_dockerfile(source.text)
        dockerfile.resolve_target(target)
    except SampanError as error:
        raise _add_source_lines(error, source) from error
    text = source.text.encode("utf-8", "surrogateescape")
    vertices.source = SourceInfo(source.name, text, "Dockerfile")
    return dockerfile


def _make_spec(
    job: BuildJob,
    options: FrontendOptions,
    dockerfile: Dockerfile,
    named_contexts: Mapping[str, NamedContext],
    rules: IgnoreRules,
) -> BuildSpec:
    """Return the build's spec; narrow named directories to the paths that the file uses."""
    for name, named_context in named_contexts.items():
        if isinstance(named_context, ContextFiles) and isinstance(
            named_context.context, FetchedContext
        ):
            named_context.context.paths = list_source_paths(
                dockerfile, name.partition(PLATFORM_SEPARATOR)[0]
            )
    return replace(
        options.spec,
        dockerfile=dockerfile,
        host=options.host,
        named_contexts=named_contexts,
        secrets=job.client_secrets,
        entitlements=job.call.entitlements,
        excluded=rules.lint_predicate,
        inline_cache=any(export.kind == INLINE for export in job.call.exports),
        name=job.call.name,
        keep=job.call.retain_snapshot,
    )


async def _build_platforms(
    job: BuildJob,
    options: FrontendOptions,
    source: DockerfileText,
    spec: BuildSpec,
    context: BuildContext,
) -> FrontendResult:
    """Build an image for each platform, one after the other, then export the caches.

    Warns about unused build arguments. On an error, fails the progress vertices and raises
    CallFailed with the Dockerfile's lines.
    """
    vertices = job.call.vertices
    started_ns = gotime.now_ns()
    states = []
    bases: dict[str, Image] = {}  # of the platform that is being built
    platform_bases: dict[Platform, dict[str, Image]] = {}
    steps: list[SolvedStep] = []
    builder = job.make_builder(await job.import_caches(job.call.imports or options.imports), bases)
    build = partial(builder.build, downloader=job.downloader, emit=vertices, steps=steps)
    try:
        for platform_spec, directory in split_by_platform(spec, options.platforms, job.scratch):
            vertices.platform = str(platform_spec.platform) if options.platforms else ""
            bases.clear()
            states.append(await build(platform_spec, context, scratch=directory))
            if platform_spec.platform is not None:
                platform_bases[platform_spec.platform] = dict(bases)
    except SampanError as error:
        vertices.fail(format_failure(error))
        raise _add_source_lines(error, source, vertices.where) from error
    if names := list_unused_arguments(spec.dockerfile, options.spec.build_args):
        vertices.warn(f"[Warning] One or more build-args [{' '.join(names)}] were not consumed")
    return FrontendResult(
        states[0],
        epoch_ns=parse_epoch_ns(options.spec.build_args),
        response=await job.export_caches(steps, states),
        platforms=dict(zip(options.platforms, states, strict=False)),
        attestation_inputs=AttestationInputs(
            options=options.attestations,
            bases=bases,
            bases_by_platform=platform_bases,
            filename=source.name,
            dockerfile_text=source.text,
            attributes=options.attributes,
            started_ns=started_ns,
        ),
    )


def _add_source_lines(
    error: SampanError, source: DockerfileText, where: SourceRange | None = None
) -> SampanError:
    """Return a gRPC failure that quotes the error's source lines, or else those of `where`."""
    where = getattr(error, "where", None) or where
    detail = where and make_source_detail(
        source.name, source.text, where.first_line, where.last_line
    )
    return make_failure(error, [detail] if detail else [])
