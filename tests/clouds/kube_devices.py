"""Device plugins that offer the real kubelet two imitated FPGAs and two imitated GPUs. Needs `grpcio`.

The few messages of the kubelet's API are encoded by hand, which saves a compiler for protobuf.
"""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from hosts import NVIDIA_SMI

SOCKETS = Path("/var/lib/kubelet/device-plugins")
DEVICES = ["device-0", "device-1"]


def encode(number: int, content: bytes | str) -> bytes:
    """Encodes a field that holds text or a message."""
    content = content.encode() if isinstance(content, str) else content
    length = bytes([len(content)]) if len(content) < 128 else bytes([len(content) & 127 | 128, len(content) >> 7])
    return bytes([number << 3 | 2]) + length + content


def list_devices(request: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
    yield b"".join(encode(1, encode(1, name) + encode(2, "Healthy")) for name in DEVICES)
    threading.Event().wait()


def serve(resource: str, allocate: Callable[[int], bytes]) -> grpc.Server:
    """Registers `resource`. `allocate` returns the devices and mounts of a container that gets this many."""
    handlers = {
        "GetDevicePluginOptions": grpc.unary_unary_rpc_method_handler(lambda *_: b""),
        "ListAndWatch": grpc.unary_stream_rpc_method_handler(list_devices),
        "Allocate": grpc.unary_unary_rpc_method_handler(lambda request, _: encode(1, allocate(request.count(b"device-")))),
    }
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("v1beta1.DevicePlugin", handlers)])
    socket = resource.replace("/", "-") + ".sock"
    server.add_insecure_port(f"unix:{SOCKETS / socket}")
    server.start()
    with grpc.insecure_channel(f"unix:{SOCKETS}/kubelet.sock", [("grpc.default_authority", "localhost")]) as channel:
        register = channel.unary_unary("/v1beta1.Registration/Register")
        register(encode(1, "v1beta1") + encode(2, socket) + encode(3, resource), wait_for_ready=True)
    return server


def allocate_fpgas(count: int) -> bytes:
    return b"".join(encode(3, encode(1, f"/dev/fpga{n}") + encode(2, "/dev/zero") + encode(3, "rw")) for n in range(count))


def main() -> None:
    driver = Path("nvidia").absolute()
    for name in "bin", "lib64":
        (driver / name).mkdir(parents=True)
    (driver / "bin/nvidia-smi").write_text(NVIDIA_SMI)
    (driver / "bin/nvidia-smi").chmod(0o755)
    # GKE's plugin mounts the driver in the same place.
    mount = encode(2, encode(1, "/usr/local/nvidia") + encode(2, str(driver)))
    servers = [serve("example.com/fpga", allocate_fpgas), serve("nvidia.com/gpu", lambda _: mount)]
    servers[0].wait_for_termination()


if __name__ == "__main__":
    main()
