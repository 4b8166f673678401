from django.apps import AppConfig


class FanfoldConfig(AppConfig):
    name = "fanfold.django"
    label = "fanfold"
