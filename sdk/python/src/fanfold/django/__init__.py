"""Fanfold for Django.

Backend is a backend for django.tasks, which needs Django 6. As an installed app, this package adds
`manage.py fanfold_worker` for it. DjangoTasks is fanfold.Tasks for any project from Django 5.2 on.
"""

import django

from ._tasks import DjangoTasks

__all__ = ["DjangoTasks"]

if django.VERSION >= (6,):  # earlier versions lack django.tasks
    from ._backend import Backend

    __all__ += ["Backend"]
