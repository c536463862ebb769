"""Checks the types of the examples in the READMEs against the installed packages, and runs them."""

import pathlib
import re
import subprocess
import sys

import pytest

from support.server import PATIENCE_SECONDS, ROOT

HERE = pathlib.Path(__file__).parent
TSC = ROOT / "clients/typescript/node_modules/.bin/tsc"
TSC_OPTIONS = ["--strict", "--module", "nodenext", "--target", "es2022"]


def examples(page, kind):
    return re.findall(rf"^```{kind}\n(.*?)^```", (ROOT / page).read_text(), re.M | re.S)


def run(*command, directory):
    done = subprocess.run(
        command, cwd=directory, capture_output=True, text=True, timeout=PATIENCE_SECONDS * 3
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


def adapted(text, server):
    """Gives an example the default time limit, because its short one would make it fail on a slow machine."""
    patient = re.sub(r"""(timeout(?:=|: )["'])1s""", r"\g<1>10s", text)
    return patient.replace("6379", str(server.port))


def promised(text):
    return re.findall(r"^ *(?:print|console\.log)\(.* (?:#|//) (.*)$", text, re.M)


[MAIN] = examples("README.md", "python")
BLOCKING, ASYNCIO, DJANGO = examples("clients/python/README.md", "python")
[TYPESCRIPT] = examples("clients/typescript/README.md", "ts")
# A cached function has to pass wherever a plain one does.
MEMBERS = """
from typing import Protocol, TypeVar
T = TypeVar("T")
class Priced(Protocol):
    def price(self, id: int) -> int: ...
class Base:
    def price(self, id: int) -> int: return id
class Shop(Base):
    @cache.cached("{id}")
    def price(self, id: int) -> int: return id
    @classmethod
    @cache.cached("{id}")
    def of_class(cls, id: int) -> int: return id
    @staticmethod
    @cache.cached("{id}")
    def static(id: int) -> int: return id
    @staticmethod
    @cache.cached("bare")
    def bare() -> int: return 1
    @staticmethod
    @cache.cached("{it}")
    def anything(it: object) -> int: return 1
    @property
    @cache.cached("size")
    def size(self) -> int: return 1
class Branch(Shop):
    def price(self, id: int) -> int: return super().price(id)
@cache.cached("{it}")
def same(it: T) -> T: return it
priced: Priced = Shop()
Shop.price.invalidate(Shop(), Shop.anything(7) + Shop().anything(7))
numbers: list[int] = [Shop.of_class(7), Shop().of_class(7), Shop.static(7), Shop().static(7), Shop().bare()]
numbers = [Shop().size, Shop.price(Shop(), 7), Shop().price(id=7), same(7), len(page.__qualname__)]
"""


@pytest.mark.parametrize(
    "text", [MAIN, BLOCKING, ASYNCIO, DJANGO], ids=["main", "blocking", "asyncio", "django"]
)
def test_a_python_example_prints_what_its_comments_say(server, raw, tmp_path, text):
    assert run(sys.executable, "-c", adapted(text, server), directory=tmp_path) == promised(text)


def test_the_wheel_has_the_types_of_its_functions(tmp_path):
    # With --strict, mypy reports an `ignore` that no error needs.
    wrong = ["page('7')", "page(7) + 1", "cache.invalidate(tag=[])", "cache.get_or_compute('k', str, tll=1)"]
    wrong += ["page.invalidate('7')", "Shop().price('7')"]
    method = (
        "class Shop:\n @cache.cached('{id}')\n def price(self, id: int) -> int: return id\nShop().price(7)\n"
    )
    (tmp_path / "blocking.py").write_text(
        BLOCKING + method + "".join(f"{line}  # type: ignore\n" for line in wrong)
    )
    (tmp_path / "awaiting.py").write_text(ASYNCIO)
    (tmp_path / "members.py").write_text(BLOCKING + MEMBERS)
    cache = f"--cache-dir={pathlib.Path(sys.prefix) / 'mypy'}"
    run(sys.executable, "-m", "mypy", "--strict", cache, ".", directory=tmp_path)


def test_the_typescript_example_has_types_and_prints_what_its_comments_say(server, raw, tmp_path):
    (tmp_path / "node_modules").symlink_to(HERE / "node_modules")
    unused = """
        import { Cluster } from 'ioredis'
        import { createClient, createCluster, createSentinel } from 'node-redis-6'
        import v8 from 'node:v8'
        export const clients = () => [
          new Cache(new Cluster([]), { serializer: v8 }), new Cache(createClient()),
          new Cache(createCluster({ rootNodes: [] })), new Cache(createSentinel({ name: '', sentinelRootNodes: [] }))
        ]
        interface Tree { name: string, data: any, children?: Tree[] }
        export const caches: () => Cache[] = clients
        class User { #id = 1; born = new Date(); id () { return this.#id } }
        class Extended extends Cache {
          override getOrCompute<T> (key: string, compute: () => T | PromiseLike<T>): Promise<T> { return super.getOrCompute(key, compute) }
        }
        export const instances: InstanceType<typeof Cache>[] = [cache, new Extended(client)]
        export const same: Cache[] = instances
        export const user = (): Promise<User> => cache.getOrCompute('key', () => new User())
        export const wrap = <T,>(load: () => Promise<T>): () => Promise<T> => cache.cached(load, { key: () => 'key' })
        export const many = <T,>(it: Map<string, T>): Promise<Map<string, T>> => cache.getOrComputeMany([], () => it)
        export const versioned = async <T,>(): Promise<T | undefined> => (await cache.getVersioned<T>('key')).value
        export const literal = (): Promise<{ pair: [1, 'a'] }> => cache.getOrCompute('key', () => ({ pair: [1, 'a'] }))
        const exact = new Cache<'json'>(client)
        export const tree = (it: Tree): Promise<Tree> => exact.getOrCompute('key', () => it, { resultTags: it => [it.name] })
        export const json = (): Promise<{ at: string }[]> => exact.getOrCompute('key', () => [{ at: new Date() }])
        export const kept = (): Promise<Date> => new Cache(client, { serializer: v8 }).getOrCompute('key', () => new Date())
        export const generic = <T,>(any: Cache, it: T): Promise<T> => any.getOrCompute('key', () => it)
        // @ts-expect-error
        export const date = (): Promise<Date> => exact.getOrCompute('key', () => new Date())
        // @ts-expect-error
        export const argument = () => page('7')
        // @ts-expect-error
        export const result: () => Promise<number> = () => page(7)
        // @ts-expect-error
        export const duration = () => cache.getOrCompute('key', () => 1, { ttl: 'soon' })
    """
    (tmp_path / "example.mts").write_text(adapted(TYPESCRIPT, server) + unused)
    run(TSC, *TSC_OPTIONS, "example.mts", directory=tmp_path)
    assert run("node", "example.mjs", directory=tmp_path) == promised(TYPESCRIPT)
