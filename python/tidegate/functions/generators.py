"""The states that calls get of random generators: the seeded global ones of Python, NumPy and PyTorch, and those in a function.

Calls that all began with the caller's state would all draw the same numbers, which local calls would not. So only the first call
after a seeding gets that state. The others get seeds that derive from it.
"""

import functools
import hashlib
import itertools
import os
import pickle
import random
import sys
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

#: By library: the state of its generator, or a seed for it.
Seeds = Mapping[str, bytes | int]


class Generator:
    def __init__(self, library: Any) -> None:
        self._library = library
        self._seedings = 0
        #: Of the latest seeding that a call has got: its number, the state, and the key of that call.
        self._first: tuple[int, bytes, str | int] = 0, b"", 0
        self._digest = b""
        self._call_numbers = itertools.count()

    def read(self) -> bytes:
        raise NotImplementedError

    def write(self, state: bytes) -> None:
        """Does not count as a seeding."""
        raise NotImplementedError

    def seed(self, seed: bytes | int) -> None:
        if isinstance(seed, int):
            self._library.seed(seed)
        else:
            self.write(seed)
            self._seedings += 1

    def unseed(self) -> None:
        self._library.seed()
        self.forget_seedings()

    def forget_seedings(self) -> None:
        self._seedings = 0
        self._first = 0, b"", 0

    def count_seedings(self) -> int:
        return self._seedings

    def _watch(self, name: str, *holders: Any) -> None:
        """A state cannot tell that it was seeded again with the same number, so the function that seeds is wrapped."""
        original = getattr(self._library, name)

        @functools.wraps(original)
        def seed(*args: Any, **kwargs: Any) -> Any:
            result = original(*args, **kwargs)
            if any(given is not None for given in (*args[:1], *kwargs.values())):
                self._seedings += 1
            else:
                self.forget_seedings()
            return result

        seed.__qualname__ = name
        for variables in map(vars, (self._library, *holders, sys.modules["__main__"])):
            variables.update({key: seed for key, value in variables.items() if value is original})

    def choose_seed(self, key: str | None) -> bytes | int:
        """For a new call. The generator must have been seeded."""
        if self._first[0] != (seedings := self.count_seedings()):
            self._first = seedings, self.read(), key or 0
            self._digest = hashlib.sha256(self._first[1]).digest()
            self._call_numbers = itertools.count()
        call = key or next(self._call_numbers)
        if call == self._first[2]:
            return self._first[1]
        return int.from_bytes(hashlib.sha256(self._digest + repr(call).encode()).digest()[:8], "little")


class _OfPython(Generator):
    def __init__(self, library: Any) -> None:
        super().__init__(library)
        self._watch("seed")
        # Python seeds the generator of a forked process anew.
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self.forget_seedings)

    def read(self) -> bytes:
        return pickle.dumps(random.getstate(), 5)

    def write(self, state: bytes) -> None:
        random.setstate(pickle.loads(state))


class _OfNumpy(Generator):
    """Numba knows `numpy.random.seed` by its identity, so that is not wrapped. A seeding drops the `SeedSequence` instead."""

    def count_seedings(self) -> int:
        if (bits := self._library.get_bit_generator())._seed_seq is None:
            self._seedings += 1
            # Another thread may still draw from it.
            self._replaced = bits
            state = self._library.get_state()
            self._library.set_bit_generator(self._library.MT19937())
            self._library.set_state(state)
        return self._seedings

    def read(self) -> bytes:
        state = self._library.get_state(legacy=False)
        # As lists, it suits every version of NumPy.
        state["state"] = {key: value.tolist() if hasattr(value, "tolist") else value for key, value in state["state"].items()}
        return pickle.dumps(state, 5)

    def write(self, state: bytes) -> None:
        self.count_seedings()
        values = pickle.loads(state)
        self._library.set_bit_generator(getattr(self._library, values["bit_generator"])())
        self._library.set_state(values)

    def seed(self, seed: bytes | int) -> None:
        if isinstance(seed, int):
            self._library.seed(divmod(seed, 1 << 32))
        else:
            super().seed(seed)

    def unseed(self) -> None:
        self._library.set_bit_generator(self._library.MT19937())
        self.forget_seedings()


class _OfTorch(Generator):
    def __init__(self, library: Any) -> None:
        super().__init__(library)
        self._watch("manual_seed", library.random)
        # The seeds that PyTorch chooses by itself have 53 bits.
        self._seedings = int(library.initial_seed() < 1 << 32)

    def read(self) -> bytes:
        return bytes(self._library.get_rng_state().tolist())

    def write(self, state: bytes) -> None:
        self._library.set_rng_state(self._library.tensor(list(state), dtype=self._library.uint8, device="cpu"))

    def seed(self, seed: bytes | int) -> None:
        if isinstance(seed, int):
            # Programs pass `initial_seed()` on to NumPy, which takes 32 bits.
            self._library.manual_seed(seed % (1 << 32))
        else:
            # This seeds the GPUs.
            self.write(seed)
            self._library.manual_seed(self._library.initial_seed())
            self.write(seed)


#: By library: the class of its generator, and a name that the library must have.
KINDS = {"random": (_OfPython, "seed"), "numpy.random": (_OfNumpy, "get_bit_generator"), "torch": (_OfTorch, "manual_seed")}
#: The generators of the libraries that are imported.
loaded: dict[str, Generator] = {}
#: On a node, the seeds of the current call for the libraries that it has yet to import.
_pending: dict[str, bytes | int] = {}
_lock = threading.Lock()

#: The entry of `Seeds` for the generators that a function brings along.
OWN = "own"
_MAX_REMEMBERED = 1000
#: By their ids and states: such generators, which keeps the ids taken, and the keys of the calls that have got them.
_sent: dict[tuple[tuple[int, ...], bytes], tuple[Sequence[object], str | int, "itertools.count[int]"]] = {}


def note_library(library: str) -> None:
    """Is called when the import of a library ends."""
    if library in KINDS and library not in loaded and hasattr(sys.modules.get(library), KINDS[library][1]):
        loaded[library] = KINDS[library][0](sys.modules[library])
        if library in _pending:
            loaded[library].seed(_pending.pop(library))


def choose_seeds(key: str | None = None, own: Sequence[object] = ()) -> Seeds:
    """The seeds of a new call, whose function has the generators `own`.

    One that must equal an earlier submission of it, as a step, has a `key`.
    """
    with _lock:
        seeds = {library: it.choose_seed(key) for library, it in sorted(loaded.items()) if it.count_seedings()}
        if own and (seed := _choose_own_seed(own, key)):
            seeds[OWN] = seed
        return seeds


def _choose_own_seed(own: Sequence[object], key: str | None) -> bytes | None:
    """Nothing for the first call that gets these generators in this state, since that call draws what a local one would."""
    state = tuple(map(id, own)), hashlib.sha256(b"".join(map(_read_own, own))).digest()
    _, first, numbers = _sent[state] = _sent.pop(state, (own, key or 0, itertools.count()))
    if len(_sent) > _MAX_REMEMBERED:
        del _sent[next(iter(_sent))]
    call = key or next(numbers)
    return None if call == first else repr(call).encode()


def _read_own(generator: Any) -> bytes:
    if hasattr(generator, "manual_seed"):
        return bytes(generator.get_state().tolist())
    if hasattr(generator, "bit_generator"):
        return pickle.dumps(generator.bit_generator.state)
    return pickle.dumps(generator.getstate() if hasattr(generator, "getstate") else generator.get_state(legacy=False))


def seed_own(own: Iterable[Any], call: bytes | int) -> None:
    """On a node, gives each of a function's generators a stream that derives from its state and from the call."""
    for generator in own:
        seed = int.from_bytes(hashlib.sha256(_read_own(generator) + repr(call).encode()).digest()[:8], "little")
        if hasattr(generator, "manual_seed"):
            generator.manual_seed(seed)
        elif hasattr(generator, "bit_generator"):
            generator.bit_generator.state = type(generator.bit_generator)(seed).state
        elif hasattr(generator, "getstate"):
            generator.seed(seed)
        else:
            bits = getattr(sys.modules["numpy.random"], generator.get_state(legacy=False)["bit_generator"])
            generator.set_state({**bits(seed).state, "has_gauss": 0, "gauss": 0.0})


def write_seeds(seeds: Seeds) -> None:
    for library, seed in seeds.items():
        if library in loaded:
            loaded[library].seed(seed)
        elif library != OWN:
            _pending[library] = seed


def drop_seeds() -> None:
    """A seed must not outlast its call: the next calls of all workers would draw the same numbers."""
    _pending.clear()
    for generator in list(loaded.values()):
        if generator.count_seedings():
            generator.unseed()


def keep_seeds() -> None:
    """Lets later calls continue what an initializer has seeded."""
    _pending.clear()
    for generator in list(loaded.values()):
        generator.count_seedings()
        generator.forget_seedings()
