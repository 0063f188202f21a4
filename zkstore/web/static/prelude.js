/** The start of the bundle, which installs the style sheet. The server replaces the placeholder with the CSS. */
const sheet = new CSSStyleSheet();
sheet.replaceSync("{style}");
document.adoptedStyleSheets = [sheet];

export {};
