"""One page that needs a person; the system tests add those of docs/operating/applications.md."""

from django.contrib.auth.decorators import login_required
from django.http import JsonResponse
from django.urls import path


@login_required
def home(request):
    return JsonResponse(
        {
            "user": request.user.get_username(),
            "email": request.user.email,
            "attributes": request.session.get("attributes"),
        }
    )


urlpatterns = [path("", home)]
