// The programs that the tests run. All of them listen on loopback only.
import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

/** How long the tests wait for anything. It is long, because the machine may be busy. */
export const patience = 60_000;

/** Returns a setting that `make console-test` provides. */
export function setting(name: string): string {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set: run make console-test`);
  return value;
}

/** Calls check until it no longer throws. */
export async function eventually<T>(check: () => T | Promise<T>): Promise<T> {
  for (const deadline = Date.now() + patience; ; await sleep(50)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Reports whether nothing listens on a port. */
async function free(port: number): Promise<boolean> {
  const server = createServer().listen(port, "127.0.0.1");
  try {
    await once(server, "listening");
    return (server.address() as AddressInfo).port === port;
  } catch {
    return false;
  } finally {
    await new Promise((resolve) => server.close(resolve));
  }
}

/** Returns an offset at which all these ports are free, below those that the system assigns. */
export async function freeOffset(ports: number[]): Promise<number> {
  for (;;) {
    const offset = 3000 + Math.floor(Math.random() * 7000);
    if ((await Promise.all(ports.map((port) => free(port + offset)))).every(Boolean)) return offset;
  }
}

export class Processes {
  readonly dir = mkdtempSync(join(tmpdir(), "muster-console-"));
  /** The environment of muster, which must not read the user's own contexts. */
  readonly env: Record<string, string> = { HOME: this.dir, PATH: process.env.PATH ?? "" };
  private readonly children: ChildProcess[] = [];

  start(program: string, ...args: string[]) {
    const child = spawn(program, args, { cwd: this.dir, env: this.env });
    this.children.push(child);
    let output = "";
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (chunk) => {
        output += chunk;
      });
    }
    /** Waits for the first match in the output. */
    const printed = (pattern: RegExp) =>
      eventually(() => {
        const [match] = output.match(pattern) ?? [];
        if (!match) throw new Error(`${program} has not printed ${pattern}:\n${output}`);
        return match;
      });
    return { child, printed, output: () => output };
  }

  /** Runs a command of muster, and returns its output. */
  muster(args: string[], input = ""): Promise<string> {
    return this.run(setting("MUSTER"), args, input);
  }

  /** Runs a command line as a user who pastes it, and returns its output. */
  shell(line: string): Promise<string> {
    return this.run("bash", ["-c", `muster() { EDITOR=true "$0" "$@"; }; ${line}`, setting("MUSTER")], "");
  }

  private run(program: string, args: string[], input: string): Promise<string> {
    return new Promise((resolve, reject) => {
      const child = execFile(program, args, { cwd: this.dir, env: this.env }, (error, stdout) =>
        error ? reject(error) : resolve(stdout.trim()),
      );
      child.stdin?.on("error", () => {}).end(input); // most commands do not read it
    });
  }

  async stop() {
    await Promise.all(this.children.map(kill));
    rmSync(this.dir, { recursive: true, force: true });
  }
}

export async function kill(child: ChildProcess) {
  if (child.kill("SIGKILL")) await once(child, "exit");
}
