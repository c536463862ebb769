"""Tests the ACL rule that grants tags by pattern."""

import pytest

from support.acl_session import Session
from support.deployment import KEYS
from support.nodes import PASSWORD
from support.server import Server
from support.web import Web, basic

NO_TAG = "NOPERM No permissions to invalidate a tag"


def test_a_user_invalidates_only_its_own_tags(deployment, call):
    assert call("ACL SETUSER app on >secret ~app:* %T~app:* +@all -@admin -@dangerous") == "OK"
    for server in deployment.servers:
        web = Web(server, basic("app", "secret"))
        with Session(server.port, "app", "secret") as app:
            call.each("SET @ v TAGS 2 app:1 other")
            for line in ["INVALIDATE TAGS app:1 other", "WITH quorum INVALIDATE TAGS other"]:
                assert app(line) == NO_TAG
            assert app("EVAL", "return redis.call('INVALIDATE', 'TAGS', 'other')", 0).startswith("ERR")
            assert web.ask("POST /api/v1/invalidate", {"tags": ["app:1", "other"]}).status == 403
            assert call("EXISTS", *KEYS) == len(KEYS)
            assert (app("INVALIDATE TAGS app:1 app:2"), call("EXISTS", *KEYS)) == ("OK", 0)
            call.each("SET @ v TAGS 1 app:1")
            assert web.ask("POST /api/v1/invalidate", {"tags": ["app:1"]}).status == 200
            assert call("EXISTS", *KEYS) == 0
    assert call("ACL DRYRUN app INVALIDATE TAGS x") == "User app has no permissions to invalidate the 'x' tag"
    assert call("ACL DELUSER app") == 1


@pytest.mark.parametrize("rules", ["~a:* %T~a:* %T~b", "~* %T~*", "%T~a"])
def test_the_rule_is_listed_saved_and_loaded(tmp_path, rules):
    file = tmp_path / "users.acl"
    file.write_text(f"user default on >{PASSWORD} ~* &* +@all\nuser old on nopass %W~* +@all\n")
    with Server(aclfile=file) as server, Session(server.port, PASSWORD) as admin:
        assert admin(f"ACL SETUSER app on nopass {rules} +@all (%T~c +invalidate)") == "OK"
        listed = admin("ACL LIST")
        assert (admin.user("app")["keys"], admin.user("app")["selectors"][0][3]) == (rules, "%T~c")
        assert [admin("ACL SAVE"), admin("ACL DELUSER app"), admin("ACL LOAD")] == ["OK", 1, "OK"]
        assert admin("ACL LIST") == listed == file.read_text().splitlines()
        assert {admin(f"ACL DRYRUN {user} INVALIDATE TAGS c") for user in ("app", "old")} == {"OK"}
