"""A stand-in for the two kubectl commands in docs/reference/distributed.md. It contacts no cluster.

`create` validates a Job and runs its command once for each index. It writes the exit codes, and the actions that the
failure policy gives them, to $CLUSTER/pods.json. `get` prints the Job's conditions. $LOGFERRY is the image's binary.
"""

import json
import os
import pathlib
import subprocess
import sys

import kubernetes_validate
import yaml

VERSIONS = ["1.33", "1.37"]
NAME = "job.batch/logferry-load-test"
CONDITIONS = 'jsonpath={.status.conditions[?(@.status=="True")].type}'
CLUSTER = pathlib.Path(os.environ["CLUSTER"])
PODS = CLUSTER / "pods.json"


def validate(job):
    for version in VERSIONS:
        try:
            kubernetes_validate.validate(job, version, strict=True)
        except kubernetes_validate.ValidationError as error:
            sys.exit(f"not valid in Kubernetes {version}: {error.message}")


def environment(pod, container):
    """Returns the container's variables. Each path must lie in a volume, and moves to an empty directory."""
    volumes = {volume["name"] for volume in pod["volumes"]}
    mounts = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
    assert set(mounts.values()) == volumes, f"{mounts} do not match {volumes}"
    for path in mounts:
        (CLUSTER / path[1:]).mkdir(parents=True, exist_ok=True)
    variables = {variable["name"]: variable["value"] for variable in container["env"]}
    for name, value in variables.items():
        if value.startswith("/"):
            assert any(pathlib.Path(value).is_relative_to(path) for path in mounts), f"{value} is in no volume"
            variables[name] = str(CLUSTER / value[1:])
    return variables


def action(policy, container, code):
    if code == 0:
        return "Succeeded"
    for rule in policy["rules"]:
        if codes := rule.get("onExitCodes"):
            assert codes["containerName"] == container["name"] and codes["operator"] == "In", rule
            if code in codes["values"]:
                return rule["action"]
    return "Count"


def create(job):
    validate(job)
    spec = job["spec"]
    pod = spec["template"]["spec"]
    (container,) = pod["containers"]
    # The schema states these conditions for the action FailIndex only in its descriptions.
    assert spec["completionMode"] == "Indexed" and pod["restartPolicy"] == "Never" and "backoffLimitPerIndex" in spec
    program, *arguments = container["command"]
    assert program == "logferry", program
    variables = environment(pod, container)
    pods = []
    for index in range(spec["completions"]):
        command = [argument.replace("$(JOB_COMPLETION_INDEX)", str(index)) for argument in arguments]
        # The script reads the Job's name from standard output, and the tests read its own errors.
        with open(CLUSTER / "pods.log", "a") as log:
            command.insert(0, os.environ["LOGFERRY"])
            code = subprocess.call(command, env=variables, stdout=log, stderr=log, timeout=60)
        pods.append([code, action(spec["podFailurePolicy"], container, code)])
    PODS.write_text(json.dumps(pods))
    print(NAME)


def get():
    complete = all(code == 0 for code, _ in json.loads(PODS.read_text()))
    print("SuccessCriteriaMet Complete" if complete else "FailureTarget Failed", end="")


if sys.argv[1:] == ["create", "-f", "-", "-o", "name"]:
    create(yaml.safe_load(sys.stdin))
elif sys.argv[1:] == ["get", NAME, "-o", CONDITIONS]:
    get()
else:
    sys.exit(f"the stand-in for kubectl does not know {sys.argv[1:]}")
