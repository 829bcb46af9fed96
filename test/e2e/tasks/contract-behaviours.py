"""The behaviours of contract-behaviours.ts, for a handler in a process."""

import os
import signal
import time

from quorate import NonRetryableError, PostponeError, handler


@handler
def behave(input, context):
    name, go = input["name"], input["path"] + ".go"
    context.log("begun")
    open(input["path"], "a").close()
    if name == "fails":
        raise ValueError("failed")
    if name == "failsForGood":
        raise NonRetryableError("failed")
    if name == "crashes":
        os.kill(os.getpid(), signal.SIGKILL)
    if name == "exitsProcess":
        os._exit(3)
    if name == "postponesOnce" and not os.path.exists(go):
        open(go, "a").close()
        raise PostponeError("1ms")
    if name == "returnsSecret":
        return context.secrets
    if name == "logsSecret":
        print(context.secrets["TOKEN"])
    if name in ("obeys", "cleansUp"):
        while not os.path.exists(go):
            if context.wait_for_stop(0.05):
                print("saved" if name == "obeys" else "cleaning")
                break
    while name in ("cleansUp", "ignores") and not os.path.exists(go):
        time.sleep(0.05)
