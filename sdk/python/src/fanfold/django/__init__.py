"""A backend for django.tasks, which needs Django 6. As an installed app, it adds `manage.py fanfold_worker`."""

from ._backend import Backend

__all__ = ["Backend"]
