"""The project under test: web (a domain) -> store (a volume), workers, and a migration."""

from dataclasses import dataclass, field
from pathlib import Path

from integration.harness import PATIENCE

DOMAIN = "shop.test"
HANGING_HOOK = "sleep 99999"
APP = Path(__file__).with_name("app")
_HEALTH_CHECK = {
    "test": "wget -q -O /dev/null http://127.0.0.1:8000/",
    "interval": "2s",
    "timeout": "8s",
    "retries": 3,
}


@dataclass
class ShopService:
    role: str
    version: int = 1
    mode: str = "ok"  # or the way in which it fails: see app/run; "hook" hangs in `post_start`
    scale: int = 1

    @property
    def label(self):
        """Return the version; a bad one contains "!"."""
        return str(self.version) if self.mode == "ok" else f"{self.version}!{self.mode}"


@dataclass
class ShopProject:
    """A changed `..._revision` replaces the network or the volume."""

    style: str
    has_health_check: bool
    has_image_per_version: bool
    services: dict[str, ShopService] = field(default_factory=dict)
    network: str = "back"
    network_revision: int = 0
    cache: str = ""  # the workers' volume
    cache_revision: int = 0

    @property
    def is_atomic(self):
        return self.style in {"atomic", "snapshot"}

    def add_service(self, name, role):
        self.services[name] = ShopService(role)

    def list_names(self, *roles):
        return [name for name, service in self.services.items() if service.role in roles]

    def map_replicas(self):
        """Return the version of each replica by service, without the migration."""
        return {
            name: [service.label] * service.scale
            for name, service in self.services.items()
            if service.role != "migrate"
        }

    def render(self):
        """Return the Compose file's content."""
        update = {
            "order": "atomic" if self.is_atomic else "rolling",
            "timeout": f"{10 * PATIENCE}s",
        }
        services = {name: self._render_service(service) for name, service in self.services.items()}
        network = {"name": f"shop_{self.network}", "labels": [f"revision={self.network_revision}"]}
        document = {
            "name": "shop",
            "services": services,
            "volumes": {"data": {}},
            "networks": {"back": network},
        }
        if self.cache:
            document["volumes"][self.cache] = {"labels": [f"revision={self.cache_revision}"]}
        if self.style == "snapshot":
            update["snapshot"] = True
        if self.style == "label":
            labels = {f"org.sampan.update.{key}": value for key, value in update.items()}
            for name in self.list_names("web", "worker", "store"):
                services[name]["labels"] |= labels
        elif self.style != "plain":
            document["x-sampan"] = {"update": update}
        return document

    def _render_service(self, service):
        role = service.role
        rendered = {
            "image": f"app:{service.version if self.has_image_per_version else 1}",
            "init": True,
            "command": ["/app/run", role],
            "environment": {"V": str(service.version), "MODE": service.mode},
            "labels": {"version": service.label, "role": role},
            "networks": {"back": {}},
            "volumes": [f"{APP}:/app:ro"],
            "stop_grace_period": "1m",
            "depends_on": {},
        }
        if role != "migrate":
            rendered |= {"restart": "unless-stopped", "scale": service.scale}
        if role == "store" or (role == "web" and self.has_health_check):
            rendered["healthcheck"] = _HEALTH_CHECK
        if role == "store":
            rendered["volumes"].append("data:/data")
            rendered["networks"]["back"]["aliases"] = ["data"]
        else:
            rendered["depends_on"][self.list_names("store")[0]] = {"condition": "service_healthy"}
        if role in {"web", "worker"}:
            for name in self.list_names("migrate"):
                rendered["depends_on"][name] = {"condition": "service_completed_successfully"}
        if role == "web":
            rendered["labels"]["org.sampan.domain"] = f"{DOMAIN}:8000"
        if role == "worker" and self.cache:
            rendered["volumes"].append(f"{self.cache}:/cache")
        if service.mode == "hook":
            rendered["post_start"] = [{"command": HANGING_HOOK}]
        return rendered
