"""Registers a prompt, and evaluates a function as one evaluates a language model."""

import mlflow


@mlflow.genai.scorer
def exact(outputs, expectations):
    return outputs == expectations["answer"]


mlflow.genai.register_prompt("shout", "Say {{word}} loudly.")
rows = [{"inputs": {"word": word}, "expectations": {"answer": "A"}} for word in "ab"]
mlflow.genai.evaluate(data=rows, scorers=[exact], predict_fn=lambda word: word.upper())
