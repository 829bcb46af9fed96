const LEADING_UUID = /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}(:|$)/;

/**
 * Names a task or workflow that was refused. The clients send a UUID if the caller has given no id,
 * and the caller has never seen it. So the member `build` of such a workflow is only "task build".
 */
export const nameRefused = (kind: 'task' | 'workflow', id: string): string =>
  `${kind} ${id.replace(LEADING_UUID, '')}`.trimEnd();
