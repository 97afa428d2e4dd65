"""Writes a Llama with random weights, which says only letters and never ends an answer by itself."""

import string
from pathlib import Path

import gguf
import numpy as np

WIDTH = 64
CONTEXT = 65_536
TEMPLATE = "{% for message in messages %}{{ message['content'] }} {% endfor %}"


def write(path: Path) -> None:
    tokens = {"<unk>": gguf.TokenType.UNKNOWN, "<s>": gguf.TokenType.CONTROL, "</s>": gguf.TokenType.CONTROL}
    tokens |= {f"<0x{byte:02X}>": gguf.TokenType.BYTE for byte in range(256)}
    tokens |= dict.fromkeys(string.ascii_letters, gguf.TokenType.NORMAL)
    writer = gguf.GGUFWriter(path, "llama")
    writer.add_context_length(CONTEXT)
    writer.add_embedding_length(WIDTH)
    writer.add_feed_forward_length(WIDTH)
    writer.add_block_count(1)
    writer.add_head_count(2)
    writer.add_layer_norm_rms_eps(1e-5)
    writer.add_tokenizer_model("llama")
    writer.add_token_list(list(tokens))
    writer.add_token_types(list(tokens.values()))
    writer.add_token_scores([0.0] * len(tokens))
    writer.add_chat_template(TEMPLATE)

    random = np.random.default_rng(1)
    tensors = {name: random.normal(size=(len(tokens), WIDTH)) for name in ("token_embd", "output")}
    # Only letters can have a high score.
    tensors["output"][: -len(string.ascii_letters)] = 0
    for name in ("output_norm", "blk.0.attn_norm", "blk.0.ffn_norm"):
        tensors[name] = np.ones(WIDTH)
    for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"):
        tensors[f"blk.0.{name}"] = random.normal(scale=0.1, size=(WIDTH, WIDTH))
    for name, weights in tensors.items():
        writer.add_tensor(f"{name}.weight", weights.astype(np.float32))
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
