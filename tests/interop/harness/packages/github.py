"""A stand-in for GitHub's runner, with the few actions and expressions that we use."""

import os
import re
import shutil
import subprocess

import yaml

import harness
from harness.clusters import servers

ACTION = ".github/actions/chaos-test"
# How GitHub runs a script, by the step's `shell`.
SHELLS = {None: ["bash", "-ec"], "bash": ["bash", "-eo", "pipefail", "-c"]}


def evaluate(expression, context):
    """Knows a name, and its comparison with a string. An output that was not set is empty."""
    name, operator, text = re.fullmatch(r"([\w.-]+)(?: ([=!]=) '(.*)')?", expression).groups()
    value = context.get(name, "") if name.startswith("steps.") else context[name]
    if not operator:
        return value
    return "true" if (value == text) == (operator == "==") else "false"


def expand(texts, context):
    return {name: re.sub(r"\$\{\{ (.+?) }}", lambda found: evaluate(found[1], context), str(text))
            for name, text in texts.items()}


class Runner:
    """A fresh machine. Only the directory `cache` is meant to outlive it.

    `repository` is where GitHub has unpacked the action's repository. It has only the action.
    """

    def __init__(self, directory, cache=None, repository=None):
        self.workspace, self.temp = directory / "workspace", directory / "temp"
        self.programs, self.artifacts = directory / "programs", directory / "artifacts"
        self.summary, self.cache = directory / "summary", cache or directory / "cache"
        self.repository = repository or directory / "actions" / "heliograph"
        self.workspace.mkdir(parents=True)
        self.temp.mkdir()
        self.summary.touch()
        shutil.copytree(harness.ROOT / ACTION, self.repository / ACTION)
        self.environment = {
            "RUNNER_OS": "Linux", "RUNNER_TEMP": str(self.temp), "no_proxy": "127.0.0.1,localhost",
            "GITHUB_ACTION_PATH": str(self.repository / ACTION),
            "GITHUB_OUTPUT": str(directory / "output"), "GITHUB_STEP_SUMMARY": str(self.summary),
            "PATH": f"{self.programs}:{os.environ['PATH']}"}

    def run(self, workflow, job):
        """Runs the steps. `failed` then has the name of the one that has failed, if any."""
        self.failed, self.code, self.output = None, 0, ""
        self.environment["GITHUB_JOB"] = job
        self.run_steps(workflow["jobs"][job]["steps"],
                       {"github.token": "token", "github.repository": "team/billing"})

    def run_steps(self, steps, context):
        for step in steps:
            conditions = step["if"].split(" && ") if "if" in step else []
            if "always()" in conditions:
                conditions.remove("always()")
            elif self.failed:
                continue
            if any(evaluate(condition, context) != "true" for condition in conditions):
                continue
            if "run" in step:
                outputs = self.run_script(step, expand(step.get("env", {}), context))
            else:
                inputs = expand(step.get("with", {}), context)
                outputs = self.run_action(step["uses"].split("@")[0], inputs)
            for name, value in outputs.items():
                context[f"steps.{step['id']}.outputs.{name}"] = value

    def run_script(self, step, variables):
        assert "${{" not in step["run"], "the shell would read an expression's value as code"
        with open(self.environment["GITHUB_OUTPUT"], "w+") as outputs:
            done = subprocess.run([*SHELLS[step.get("shell")], step["run"]], cwd=self.workspace,
                                  env=servers.environment_with({**self.environment, **variables}),
                                  text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
            self.output += done.stdout
            if done.returncode != 0:
                self.failed, self.code = step["name"], done.returncode
            return dict(line.split("=", 1) for line in outputs.read().splitlines())

    def run_action(self, name, inputs):
        """Like GitHub, a copy fails if its cache entry or artifact exists."""
        if name == f"OWNER/heliograph/{ACTION}":
            self.run_composite_action(inputs)
        elif name == "actions/cache/restore":
            if (self.cache / inputs["key"]).exists():
                shutil.copytree(self.cache / inputs["key"], inputs["path"])
                return {"cache-hit": "true"}
        elif name == "actions/cache/save":
            shutil.copytree(inputs["path"], self.cache / inputs["key"])
        elif name == "actions/upload-artifact":
            if (self.workspace / inputs["path"]).exists():
                shutil.copytree(self.workspace / inputs["path"], self.artifacts / inputs["name"])
        elif name == "actions/download-artifact":
            for artifact in self.artifacts.glob(inputs["pattern"]):
                shutil.copytree(artifact, self.workspace / inputs["path"] / artifact.name)
        else:
            assert name == "actions/checkout"
        return {}

    def run_composite_action(self, inputs):
        """`outputs` then has the action's outputs."""
        action = yaml.safe_load((self.repository / ACTION / "action.yml").read_text())
        assert inputs.keys() <= action["inputs"].keys()
        context = {f"inputs.{name}": inputs.get(name, "") for name in action["inputs"]}
        self.run_steps(action["runs"]["steps"], context)
        self.outputs = expand({name: output["value"]
                               for name, output in action["outputs"].items()}, context)
