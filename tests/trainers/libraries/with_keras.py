"""Fits a line with Keras, whose `BackupAndRestore` overwrites one HDF5 file after each epoch."""

import os

os.environ["KERAS_BACKEND"] = "jax"

import h5py
import keras
import numpy as np
from control import CHECKPOINTS, PLAN, hang, pause, report, write_result


def hang_in_next_save() -> None:
    create_dataset = h5py.Group.create_dataset

    def create_one_dataset(group: h5py.Group, *arguments: object, **options: object) -> None:
        create_dataset(group, *arguments, **options)
        group.file.flush()
        hang()

    h5py.Group.create_dataset = create_one_dataset


class Disturb(keras.callbacks.Callback):
    has_started = False

    def on_epoch_begin(self, epoch: int, logs: object = None) -> None:
        if not self.has_started:
            self.has_started = True
            report("resumed", epoch)
        if epoch == PLAN.get("paused"):
            pause()
            hang_in_next_save()


keras.utils.set_random_seed(0)
inputs = np.linspace(-1, 1, 8, dtype="float32").reshape(-1, 1)
model = keras.Sequential([keras.Input((1,)), keras.layers.Dense(1)])
model.compile(keras.optimizers.SGD(0.1, momentum=0.9), "mse")
backup = keras.callbacks.BackupAndRestore(str(CHECKPOINTS / "backup"))
model.fit(inputs, 3 * inputs + 1, batch_size=4, epochs=6, shuffle=False, verbose=0, callbacks=[backup, Disturb()])
write_result([weights.tolist() for weights in model.get_weights()])
