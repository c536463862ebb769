"""Links standalone servers that keep their directories from one start to the next."""

from support.cluster import until
from support.nodes import PASSWORD
from support.regions import POLICIES


def start(instance, name, **settings):
    instance.start(region=name, region_password=PASSWORD, **settings)
    for policy in POLICIES:
        instance.call(f"CLASS SET {policy} {policy}: regions {policy}")
    return instance


def link(one, other):
    pairs = [(one, other), (other, one)]
    for receiver, sender in pairs:
        receiver.call(f"REGION ADD {sender.settings['region']} redis://127.0.0.1:{sender.port}")
    until(lambda: all(status(receiver)["state"] == "up" for receiver, _ in pairs))


def status(instance):
    return next(iter(instance.call("REGION STATUS")["links"].values()))
