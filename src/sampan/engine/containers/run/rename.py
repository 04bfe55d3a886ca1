"""Rename a container, including its name in its networks."""

from functools import partial

from sampan.engine.containers import transitions
from sampan.engine.containers.create.names import InvalidName, check_name
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.registry import ContainerNameTaken
from sampan.engine.containers.run.networking import Networking
from sampan.errors import Conflict, InvalidArgument


class Renamer(ContainerOperation, kw_only=True):
    networking: Networking

    async def rename(self, name_or_id: str, name: str) -> None:
        """Rename a container and its endpoints, and publish `rename` with the `oldName`.

        Raises NoSuchContainer, Conflict (name taken) and InvalidArgument (empty, invalid or
        unchanged name).
        """
        original = self.registry.get(name_or_id)
        if not name:
            raise InvalidArgument("Neither old nor new names may be empty")
        async with self.registry.lock_with_timeout(original.id):
            previous = self.registry.get(original.id)
            if name.removeprefix("/") == previous.name:
                raise InvalidArgument("Renaming a container with the same name as its current name")
            try:
                new_name = check_name(name)
                with self.registry.reserve_name_or_undo(new_name, previous.id):
                    renamed = await self.registry.update(
                        previous.id, partial(transitions.set_name, name=new_name)
                    )
            except ContainerNameTaken as error:
                raise Conflict(f"Error when allocating new name: {error.message}") from error
            except InvalidName as error:
                raise InvalidArgument(f"Error when allocating new name: {error.message}") from error
            self.registry.release(previous.name)
            await self.networking.service.rename(renamed.id, renamed.name)
        self.publish(renamed, "rename", oldName=f"/{previous.name}")
