"""Serves a model from Hugging Face at an OpenAI-compatible /v1/embeddings, and prints the URL."""

import argparse
import socket

import numpy as np
import onnxruntime  # type: ignore[import-untyped]
import uvicorn
from huggingface_hub import hf_hub_download, try_to_load_from_cache
from pydantic import BaseModel, Field, ValidationError
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.routing import Route
from tokenizers import Tokenizer, Truncation

# The length for which all-MiniLM-L6-v2 is meant.
TOKENS_MAX = 256


class EmbeddingsRequest(BaseModel):
    model: str
    input: str | list[str] = Field(min_length=1)


def model_file(model: str, path: str) -> str:
    """Downloads a file only once, so that later starts need no network."""
    cached = try_to_load_from_cache(model, path)
    return cached if isinstance(cached, str) else hf_hub_download(model, path)


def refusal(status: int, message: str) -> JSONResponse:
    return JSONResponse({"error": {"message": message, "type": "invalid_request_error"}}, status)


class Model:
    def __init__(self, name: str) -> None:
        self.name = name
        tokenizer = Tokenizer.from_file(model_file(name, "tokenizer.json"))
        tokenizer.padding, tokenizer.truncation = None, Truncation(TOKENS_MAX)
        self.tokenizer = tokenizer.compile()
        options = onnxruntime.SessionOptions()
        # Each request has its own thread already.
        options.intra_op_num_threads = 1
        self.session = onnxruntime.InferenceSession(model_file(name, "onnx/model.onnx"), options)

    def embed(self, text: str) -> list[float]:
        """Returns the mean of the tokens' vectors, with length 1."""
        ids = np.array([self.tokenizer.encode(text).ids], dtype=np.int64)
        known = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
        inputs = {each.name: known[each.name] for each in self.session.get_inputs()}
        mean = self.session.run(None, inputs)[0][0].mean(axis=0)
        vector: list[float] = (mean / np.linalg.norm(mean)).tolist()
        return vector

    async def answer(self, request: Request) -> JSONResponse:
        try:
            asked = EmbeddingsRequest.model_validate_json(await request.body())
        except ValidationError as error:
            return refusal(400, str(error))
        if asked.model != self.name:
            return refusal(404, f"this server has only the model {self.name}")
        texts = [asked.input] if isinstance(asked.input, str) else asked.input
        data = [
            {"object": "embedding", "index": index, "embedding": await run_in_threadpool(self.embed, text)}
            for index, text in enumerate(texts)
        ]
        return JSONResponse({"object": "list", "model": self.name, "data": data})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="Xenova/all-MiniLM-L6-v2", help="a model in ONNX [%(default)s]")
    parser.add_argument("--port", type=int, default=0, help="the port on 127.0.0.1 [a free one]")
    parser.add_argument("--fetch", action="store_true", help="only download the model")
    arguments = parser.parse_args()
    model = Model(arguments.model)
    if arguments.fetch:
        return
    listener = socket.create_server(("127.0.0.1", arguments.port))
    # Otherwise the body of each answer waits 40 ms behind its headers.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    print(f"http://127.0.0.1:{listener.getsockname()[1]}/v1/embeddings", flush=True)
    app = Starlette(routes=[Route("/v1/embeddings", model.answer, methods=["POST"])])
    uvicorn.Server(uvicorn.Config(app, log_level="error")).run([listener])


if __name__ == "__main__":
    main()
