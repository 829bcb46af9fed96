import { connect, createServer, type Server, type Socket } from 'node:net';
import type { LocalManager } from '../../src/cli/lib/processes/children.ts';

/** One proxied connection. */
interface Proxied {
  readonly from: number;
  readonly to: number;
  readonly near: Socket;
  /** Null if the connection was opened while the link was cut. */
  far: Socket | null;
  /** One end has closed. The other must not notice while the link is cut. */
  broken: boolean;
}

/**
 * Proxies the connections between managers, with one port per direction. A cut acts like a pulled
 * cable: bytes are held in both directions and new connections get no response. Everything is
 * delivered after the heal.
 */
export class Links {
  readonly #servers: Server[] = [];
  readonly #ports = new Map<string, number>();
  readonly #all = new Set<Proxied>();
  readonly #targets = new Map<number, number>();
  readonly #cut = new Set<number>();

  /**
   * Opens one listener per ordered pair. Returns a lookup for the port at which `from` reaches
   * `to`.
   */
  async lay(places: readonly LocalManager[]): Promise<(from: number, to: number) => number> {
    for (const { serverId, peerPort } of places) this.#targets.set(serverId, peerPort);
    for (const { serverId: from } of places) {
      for (const { serverId: to } of places)
        if (from !== to) this.#ports.set(`${from}>${to}`, await this.#listen(from, to));
    }
    return (from, to) => this.#ports.get(`${from}>${to}`) as number;
  }

  /** Cuts the links between this manager and all others. */
  cut(serverId: number): void {
    this.#cut.add(serverId);
    for (const connection of this.#all) {
      if (connection.far === null || !this.#isCut(connection)) continue;
      connection.near.unpipe(connection.far).pause();
      connection.far.unpipe(connection.near).pause();
    }
  }

  heal(): void {
    const before = [...this.#all].filter((connection) => this.#isCut(connection));
    this.#cut.clear();
    for (const connection of before) {
      if (connection.broken) this.#end(connection);
      else if (connection.far === null) this.#join(connection);
      else flow(connection.near, connection.far);
    }
  }

  async close(): Promise<void> {
    for (const connection of [...this.#all]) this.#end(connection);
    await Promise.all(
      this.#servers.map((server) => new Promise((resolve) => server.close(resolve))),
    );
  }

  #isCut({ from, to }: { readonly from: number; readonly to: number }): boolean {
    return this.#cut.has(from) || this.#cut.has(to);
  }

  #listen(from: number, to: number): Promise<number> {
    const server = createServer({ noDelay: true, pauseOnConnect: true }, (near) => {
      const connection: Proxied = { from, to, near, far: null, broken: false };
      this.#all.add(connection);
      this.#watch(connection, near);
      if (!this.#isCut(connection)) this.#join(connection);
    });
    this.#servers.push(server);
    return new Promise((resolve, reject) => {
      server.once('error', reject);
      server.listen(0, '127.0.0.1', () =>
        resolve((server.address() as { readonly port: number }).port),
      );
    });
  }

  #join(connection: Proxied): void {
    connection.far = connect({
      host: '127.0.0.1',
      port: this.#targets.get(connection.to) as number,
      noDelay: true,
    });
    this.#watch(connection, connection.far);
    flow(connection.near, connection.far);
  }

  #watch(connection: Proxied, socket: Socket): void {
    socket.on('error', () => {});
    socket.on('close', () => {
      connection.broken = true;
      if (!this.#isCut(connection)) this.#end(connection);
    });
  }

  #end(connection: Proxied): void {
    this.#all.delete(connection);
    connection.near.destroy();
    connection.far?.destroy();
  }
}

function flow(near: Socket, far: Socket): void {
  near.pipe(far);
  far.pipe(near);
}
