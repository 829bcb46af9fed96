/**
 * Whether a skip counts as a failure: its reason names a tool of the space-separated list in
 * REQUIRED_TOOLS. CI lists the tools that it installs, so that it cannot pass without using them.
 */
export function lacksRequiredTool(reason: string): boolean {
  const tools = process.env['REQUIRED_TOOLS']?.toLowerCase().match(/\S+/g) ?? [];
  return tools.some((tool) => reason.toLowerCase().includes(tool));
}
