// Node.js cannot run an enum by itself, even if it strips types.
enum Size {
  small = 64,
}

export default { size: (): number => Size.small };
