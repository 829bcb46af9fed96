import type { Controller, ControllerContext } from './controller.ts';

/**
 * Revokes the tokens of agents that have left the cluster, and with them their nodes' certificates.
 */
export const agentTokenController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ access }) {
    for (const { id, manager } of access.tokens.values()) {
      if (manager !== undefined && !host.members.hasName(manager))
        yield { commands: [{ type: 'removeToken', id }] };
    }
  },
});
