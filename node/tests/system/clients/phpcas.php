<?php
// One page whose people sign in with phpCAS; served by `php -S` in the system tests. They put the settings of
// docs/operating/applications.md in place of the words between @, and what an application does that others call.
@SETTINGS@
@PROXIES@
header('Content-Type: application/json');
if (str_starts_with($_SERVER['REQUEST_URI'], '/guests')) {
    @GUESTS@
    if (!$known) {
        echo json_encode(['user' => null]);
        exit;
    }
}
@SIGN_IN@
echo json_encode(['user' => $user, 'attributes' => $attributes, 'proxies' => phpCAS::getProxies()]);
