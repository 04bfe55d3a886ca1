"""The rules on data: snapshots, backups and their tests, the loss of the machine, and jobs."""

import re

from faults.year.model import (
    ABSENT,
    RUNNING,
    STOPPED,
    Content,
    SavedBackup,
    State,
    change,
    choose,
    either,
    perhaps,
)
from faults.year.rules import CHANGERS, REMOVERS, START, STOP
from faults.year.server import read_records
from faults.year.services import CONTAINERS, DB, NOTES, SERVICES, STORES, WEB, Version
from faults.year.turn import rule

# subjects of alerts
BACKUP = "the backup"
RESTORE_TEST = "the restore test"
JOB = "job tidy"
_ONE_AT_A_TIME = "backup test lose restore"
_TIDY = "test ! -e /flags/job && cat /flags/number >>/ledger/records"


@rule(rivals=f"revert rollback restore snapshot {REMOVERS}", points="held-still")
def snapshot(turn):
    year = turn.year
    name = f"kept-{turn.year.customers.take_number()}"
    words = ("volume", "snapshot", "--pause", "shop_data", name)
    is_done, _ = turn.run("sampan", *words, may_fail=turn.before[DB].data is None)

    def note(seen, _now):
        is_plain = {state.data for state in seen[DB]} == {turn.before[DB].data}
        needed = turn.before[DB].data.needed if is_plain else frozenset()
        year.snapshots[name] = Content(needed, year.customers.take_number())

    turn.sequels += [note] * is_done


@rule(rivals=f"{CHANGERS} guest snapshot", points="request 2, request 3, setting-back, starting")
def revert(turn):
    """Stop the database, return its volume to the last snapshot, and start it."""
    name = next(reversed(turn.year.snapshots), None)
    container = CONTAINERS[DB]
    if name is None or turn.before[DB].phase == ABSENT:
        return
    listed = turn.run("sampan", "volume", "snapshot", "--list", "shop_data", may_fail=True)[1]
    commands = [
        (("docker", "stop", container), STOP),
        (
            ("sampan", "volume", "rollback", "shop_data", name),
            change(data=turn.year.snapshots[name]),
        ),
        (("docker", "start", container), START),
    ]
    turn.drops.add(DB)
    for words, effect in commands:
        is_done, _ = turn.run(*words, may_fail=name in words and name not in listed.split())
        turn.effects[DB].append(effect if is_done else perhaps(effect))


@rule(
    "good, good, good, failing",
    rivals=f"stop restart crash revert {REMOVERS} {_ONE_AT_A_TIME}",
    points="held-still, held-still 2, request 2, request 3, request 5",
)
def backup(turn, quality):
    """Make a backup; a failing one has a dump that fails."""
    year = turn.year
    flag = turn.server.files / "flags/dump"
    if quality == "failing":
        flag.touch()
    ledger = frozenset(() if turn.is_beside("lose") else year.ledger)  # it may save an empty engine
    words = ("backup", "--schedule", "off", "--to", *turn.server.repository)
    is_unsure = turn.has_rival or "with-data" in turn.other
    is_done, said = turn.run("sampan", *words, may_fail=quality == "failing" or is_unsure)
    flag.unlink(missing_ok=True)
    is_unsure |= turn.is_beside(CHANGERS)
    if quality == "failing" and turn.before[DB].phase == RUNNING and not is_unsure:
        turn.claim(not is_done, "a backup without its dump is incomplete")
    _expect_outcome(turn, BACKUP, is_done, "the backup (failed|was left incomplete)")
    match = re.search(r"^Backup (\w+)( \(incomplete\))?:", said, re.MULTILINE)
    turn.claim(not is_done or (match and not match[2]), "a backup with status 0 is complete")

    def note(seen, _now):
        year.is_testable = is_done and not turn.is_beside(f"{_ONE_AT_A_TIME} {CHANGERS}")
        if is_done and match:
            limit = year.customers.take_number()  # it may have this step's records too
            states = {
                key: {
                    state._replace(data=state.data and state.data._replace(limit=limit))
                    for state in service_states
                }
                for key, service_states in seen.items()
            }
            # A bind mount is saved only with a container that has it.
            states[NOTES] |= {
                state._replace(data=None) for state in seen[NOTES] if state.phase == ABSENT
            }
            year.saved = SavedBackup(match[1], states, ledger, not turn.is_beside("lose"))

    turn.sequels.append(note)


def _expect_outcome(turn, subject, is_done, cause):
    """Note the alert of work whose problem lasts until it next succeeds."""
    was_open = subject in turn.year.open_problems
    is_sure = not turn.is_beside("kill lose " + (_ONE_AT_A_TIME if subject != JOB else "job"))
    is_sure |= is_done and turn.is_beside("kill")
    turn.lasting[subject] = {not is_done} if is_sure else {True, False}
    if not is_done:  # an open problem is told again only if it fails in other words
        turn.expect_alerts(subject, is_sure=is_sure and not was_open, cause=cause)


@rule(rivals=f"prune {_ONE_AT_A_TIME}", points="starting, starting 2, removing, request 3")
def test(turn):
    if turn.year.saved:
        words = ("backup", "test", "--from", *turn.server.repository)
        is_done, _ = turn.run("sampan", *words, may_fail=not turn.year.is_testable)
        _expect_outcome(turn, RESTORE_TEST, is_done, "the restore test failed")


def lose_machine(year):
    """Wipe the machine and start an empty engine, before a step that restores it."""
    server = year.server
    saved = year.saved
    left = server.wipe()
    server.make_folders()
    server.project.parent.chmod(0o755)
    server.start()
    for memory in year.memory.values():
        # Only the backup can tell which release of its line a service had.
        memory.state = State(ABSENT, Version(memory.state.version.line))
        memory.doubted |= memory.told
        memory.told = set()
        memory.banned = set()
        memory.trashed = []
    year.ledger = set(saved.ledger)
    year.snapshots = {}
    year.is_undo_due = False
    year.open_problems.clear()
    server.inbox.messages.clear()
    return left


@rule(
    rivals=f"{CHANGERS} {_ONE_AT_A_TIME} job",
    apart="guest host",
    points="request 2, request 4, request 6, starting, starting 2",
)
def lose(turn):
    """Restore the last complete backup on the empty engine; if that fails, do it once more."""
    year = turn.year
    server = turn.server
    saved = turn.year.saved
    if not saved:
        return
    if not turn.is_beside("up update lose"):  # these write there
        server.project.rmdir()
        server.project.parent.rmdir()
    words = ("sampan", "restore", "--from", *server.repository, "--backup", saved.name)
    is_done, _ = turn.run(*words)
    is_mixed = turn.is_beside("up update down undo")
    year.has_begun_deaf = is_mixed or turn.is_beside("backup test job")
    if not is_done and turn.has_rival and not turn.is_beside("lose"):
        turn.await_other()
        with year.restarting:
            is_done, _ = turn.run(*words)
        turn.claim(is_done or is_mixed, "an interrupted restore can be run again")
    for service in SERVICES:
        back = either(*(change(**state._asdict()) for state in saved.states[service]))
        if is_mixed:  # what exists is kept
            data = [None] if service == WEB else [None, Content()]
            back = perhaps(back, choose(phase=[RUNNING, STOPPED]), perhaps(choose(data=data)))
        elif turn.is_beside("stop restart prune"):  # the container may be there before its start
            back = either(back, lambda state, back=back: perhaps(STOP, START)(*back(state)[:1]))
        turn.effects[service].append(back)
    turn.drops |= {*STORES}
    for flag in ("job", "dump"):
        (server.files / "flags" / flag).unlink(missing_ok=True)

    def check(_seen, now):
        has_files = (server.project / "compose.yml").exists()
        turn.claim(has_files or now[DB].phase == ABSENT, "a restore brings back the Compose file")
        if has_files and not turn.is_beside("up update lose"):
            mode = server.project.parent.stat().st_mode & 0o777
            turn.claim(mode == 0o700, "a restore keeps the modes of parent folders")
        jobs = server.run("sampan", "job", "ls")[1]
        turn.claim("tidy" in jobs or not saved.has_job, "a restore brings back the jobs")
        server.make_folders()
        if is_mixed:
            server.distrust()
        year.furnish(is_new=not saved.has_job)

    turn.sequels.append(check)


def create_jobs(server, image):
    """Create `tidy`, which is run by hand, and `nightly`, whose next time the laws watch."""
    mounts = ("-v", f"{server.files}/flags:/flags:ro", "-v", f"{server.files}/ledger:/ledger")
    nightly = ("--schedule", "@daily", "-l", "org.sampan.alerts=false", "nightly", image, "true")
    for words in ((*mounts, "--history", "2", "tidy", image, "sh", "-c", _TIDY), nightly):
        status, said = server.run("sampan", "job", "create", "--network", "none", *words)
        assert status == 0, said


@rule("good, good, failing", rivals="job lose", points="starting, request 2")
def job(turn, quality):
    """Run the job that adds a number to its ledger."""
    year = turn.year
    flags = turn.server.files / "flags"
    with year.job_turn:
        number = year.customers.take_number()
        (flags / "number").write_text(f"{number}\n")
        if quality == "failing":
            (flags / "job").touch()
        is_begun, _ = turn.run("sampan", "job", "run", "tidy")
        with year.restarting:
            pass
        is_done, _ = turn.run("sampan", "job", "wait", "tidy", may_fail=quality == "failing")
        (flags / "job").unlink(missing_ok=True)
    is_done &= is_begun
    is_written = number in read_records(turn.server.files / "ledger")
    if not turn.is_beside("lose"):
        turn.claim(is_written or not is_done, "a job that has succeeded did its work")
        year.ledger |= {number} if is_done else set()
    _expect_outcome(turn, JOB, is_done, "job tidy failed")
