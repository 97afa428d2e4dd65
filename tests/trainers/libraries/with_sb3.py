"""Stable-Baselines3 evaluates every 6 steps, and saves the model that it resumes from every 20."""

import os
import time
from pathlib import Path

import gymnasium
from stable_baselines3 import A2C
from stable_baselines3.common.callbacks import BaseCallback, CheckpointCallback, EvalCallback

CHECKPOINTS = os.environ["TIDEGATE_CHECKPOINT_DIR"]


class SlowSteps(BaseCallback):
    def _on_step(self):
        time.sleep(1)
        print("step", self.num_timesteps, flush=True)
        return True


class RisingRewards(gymnasium.Wrapper):
    """Makes each evaluation better than the last, so that the test does not depend on luck."""

    episodes = 0

    def step(self, action):
        observation, *_, info = self.env.step(action)
        self.episodes += 1
        return observation, self.episodes, True, False, info


saved = sorted(Path(CHECKPOINTS).glob("rl_model_*_steps.zip"), key=os.path.getmtime)
environment = gymnasium.make("CartPole-v1")
model = A2C.load(saved[-1], environment) if saved else A2C("MlpPolicy", environment)
evaluation = EvalCallback(
    RisingRewards(gymnasium.make("CartPole-v1")), eval_freq=6, best_model_save_path=CHECKPOINTS, log_path=CHECKPOINTS
)
model.learn(1000, [SlowSteps(), CheckpointCallback(20, CHECKPOINTS), evaluation], reset_num_timesteps=False)
