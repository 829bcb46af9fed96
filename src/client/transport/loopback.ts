import { getSocketPath } from './unix-socket.ts';

/** Whether the manager with this base URL is on this machine. */
export function isLoopback(address: string): boolean {
  if (getSocketPath(address) !== null) return true;
  const { hostname } = new URL(address);
  return hostname === 'localhost' || hostname === '[::1]' || /^127\.\d+\.\d+\.\d+$/.test(hostname);
}
